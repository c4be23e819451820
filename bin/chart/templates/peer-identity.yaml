{{- /* The certificate that the nodes share. The key of its CA is discarded, so no other certificate can be issued. */ -}}
{{- $name := include "millrace.peerSecret" . }}
{{- if and $name (not .Values.peerTls.secretName) }}
{{- $identity := lookup "v1" "Secret" .Release.Namespace $name | dig "data" "identity.pem" "" }}
{{- if not $identity }}
{{- $days := 36500 }}
{{- $ca := genCA "millrace-authority" $days }}
{{- $node := genSignedCert "millrace-node" nil (list "millrace-node") $days $ca }}
{{- $identity = print $node.Key $node.Cert $ca.Cert | b64enc }}
{{- end -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels:
    {{- include "millrace.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
# Another CA would split a running cluster.
immutable: true
data:
  identity.pem: {{ $identity }}
{{- end }}
