{{/* Selects the brokers. The prefix keeps a release named `kafka` from selecting the pods of the Kafka cluster that it replaces. */}}
{{- define "millrace.selector" -}}
app: {{ contains "millrace" .Release.Name | ternary .Release.Name (print "millrace-" .Release.Name) }}
{{- end }}

{{- define "millrace.labels" -}}
app.kubernetes.io/name: millrace
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "millrace.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/* The domain of the pods. The kubelet fills in the namespace, so a rendered manifest works in any. */}}
{{- define "millrace.domain" -}}
{{ .Release.Name }}.$(NAMESPACE).svc
{{- end }}

{{- define "millrace.protocol" -}}
{{- if .Values.sasl.secretName -}}
SASL_{{ empty .Values.tls.secretName | ternary "PLAINTEXT" "SSL" }}
{{- else -}}
{{ empty .Values.tls.secretName | ternary "PLAINTEXT" "SSL" }}
{{- end }}
{{- end }}

{{- define "millrace.port" -}}
{{ eq (include "millrace.protocol" .) "PLAINTEXT" | ternary 9092 9093 }}
{{- end }}

{{/* The listeners for clients inside Kubernetes: ports by protocol. */}}
{{- define "millrace.listeners" -}}
{{- $listeners := dict (include "millrace.protocol" .) (include "millrace.port" .) }}
{{- if .Values.keepPlaintext }}
{{- $_ := set $listeners "PLAINTEXT" "9092" }}
{{- end }}
{{- toYaml $listeners }}
{{- end }}

{{- define "millrace.issuedSecret" -}}
{{ .Release.Name }}-peer-identity
{{- end }}

{{/* The Secret with the certificate that the nodes need; empty if they need none. */}}
{{- define "millrace.peerSecret" -}}
{{- if .Values.peerTls.secretName -}}
{{ .Values.peerTls.secretName }}
{{- else if and (or .Values.tls.secretName .Values.sasl.secretName) (not .Values.peerTls.allowPlaintext) -}}
{{ include "millrace.issuedSecret" . }}
{{- end }}
{{- end }}

{{/* The CAs that the identity.pem of a Secret trusts, which follow the node's own certificate. Takes the namespace and the name. */}}
{{- define "millrace.authorities" -}}
{{- $pem := lookup "v1" "Secret" (first .) (last .) | dig "data" "identity.pem" "" | b64dec | nospace }}
{{- with regexFindAll "BEGINCERTIFICATE-+[^-]+" $pem -1 }}
{{- rest . | sortAlpha | join "," }}
{{- end }}
{{- end }}

{{/* An annotation of the installed release's Service; empty for a new release and for `helm template`. Takes the root and the name. */}}
{{- define "millrace.installed" -}}
{{- $release := (first .).Release }}
{{- lookup "v1" "Service" $release.Namespace $release.Name | dig "metadata" "annotations" (print "millrace/" (last .)) "" }}
{{- end }}

{{/* Quotes an argument, and keeps the kubelet from expanding $(NAME) and $$ in it. */}}
{{- define "millrace.literal" -}}
{{ replace "$" "$$" . | toJson }}
{{- end }}

{{/* Takes a prefix and settings, which are nested if they come from --set. toJson keeps large numbers out of exponent notation. */}}
{{- define "millrace.settings" -}}
{{- $prefix := first . }}
{{- range $name, $value := last . }}
{{- if kindIs "map" $value }}
{{- include "millrace.settings" (list (print $prefix $name ".") $value) }}
{{- else }}
- {{ include "millrace.literal" (printf "--set=%s%s=%s" $prefix $name (kindIs "string" $value | ternary $value (toJson $value))) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "millrace.containerSecurityContext" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end }}

{{/* What the brokers and the hook have in common. */}}
{{- define "millrace.podSpec" -}}
# The MILLRACE_* and KAFKA_* variables of service links look like settings.
enableServiceLinks: false
automountServiceAccountToken: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Lets the `millrace` commands in a container reach the cluster. */}}
{{- define "millrace.clientEnv" -}}
- name: NAMESPACE
  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
- name: MILLRACE_BOOTSTRAP
  value: {{ include "millrace.domain" . }}:{{ include "millrace.port" . }}
{{- if .Values.tls.secretName }}
- name: MILLRACE_TLS_CA
  value: /etc/millrace/tls/ca.crt
{{- end }}
{{- with .Values.sasl.secretName }}
- name: MILLRACE_USER
  valueFrom: {secretKeyRef: {name: {{ quote . }}, key: username}}
- name: MILLRACE_PASSWORD
  valueFrom: {secretKeyRef: {name: {{ quote . }}, key: password}}
{{- end }}
{{- end }}
