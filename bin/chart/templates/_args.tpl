{{/* The arguments of the broker. None depends on `replicas`, so scaling restarts no pod. */}}
{{- define "millrace.args" -}}
{{- $domain := include "millrace.domain" . }}
{{- $any := .Values.listenAddress }}
{{- $seeds := list }}
{{- range until (int .Values.voters) }}
{{- $seeds = append $seeds (printf "%s-%d.%s" $.Release.Name . $domain) }}
{{- end -}}
- serve
{{- range $protocol, $port := include "millrace.listeners" . | fromYaml }}
- --listen={{ $protocol }}://{{ $any }}:{{ $port }}
- --advertise={{ $protocol }}://$(POD).{{ $domain }}:{{ $port }}
{{- end }}
- --peer-listen={{ $any }}:9191
- --peer-advertise=$(POD).{{ $domain }}:9191
- --cluster-seeds={{ join "," $seeds }}
- --admin-listen={{ if .Values.tls.secretName }}https://{{ end }}{{ $any }}:9644
- --console-host={{ $domain }}
- --shards={{ int .Values.cpus }}
- --memory=75%
- --stop-when-safe
- --set=min.insync.replicas=2
{{- if gt (int .Values.storage.disks) 1 }}
{{- range $name, $path := include "millrace.disks" . | fromYaml }}
- --data-dir={{ $path }}/data
{{- end }}
{{- end }}
{{- if .Values.racks.enabled }}
- --set=broker.rack=$(ZONE)
{{- end }}
{{- if .Values.tls.secretName }}
- --tls-cert=/etc/millrace/tls/tls.crt
- --tls-key=/etc/millrace/tls/tls.key
{{- end }}
{{- if .Values.sasl.secretName }}
- --first-user=$(MILLRACE_USER)
- --first-password-file=/etc/millrace/sasl/password
{{- end }}
{{- if include "millrace.peerSecret" . }}
- --peer-identity=/etc/millrace/peer/identity.pem
{{- /* The chart's own certificate may be new to a running cluster. The flag has no effect once every node has a certificate. */}}
{{- if or .Values.peerTls.allowPlaintext (not .Values.peerTls.secretName) }}
- --peer-identity-optional
{{- end }}
{{- end }}
{{- if .Values.external.type }}
- --listen=EXTERNAL://{{ $any }}:9094
- --set=listener.security.protocol.map=EXTERNAL:{{ include "millrace.protocol" . }}
{{- if eq .Values.external.type "LoadBalancer" }}
- --advertise=EXTERNAL://$(POD).{{ .Values.external.domain }}:9094
{{- end }}
{{- end }}
{{- with .Values.tiering }}
{{- range $flag, $value := dict "url" .url "endpoint" .endpoint "region" .region }}
{{- if $value }}
- {{ include "millrace.literal" (printf "--tier-%s=%s" $flag $value) }}
{{- end }}
{{- end }}
{{- if .secretName }}
- --tier-credentials=/etc/millrace/tiering/credentials
{{- end }}
{{- if .instanceCredentials }}
- --tier-instance-credentials
{{- end }}
{{- end }}
{{- if .Values.schemaRegistry.enabled }}
- --schema-listen={{ $any }}:8081
{{- end }}
{{- if .Values.http.enabled }}
- --http-listen={{ $any }}:8082
{{- end }}
{{- if .Values.monitoring.secretName }}
- --admin-login
{{- end }}
{{- include "millrace.settings" (list "" .Values.settings) }}
{{- range .Values.extraArgs }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* Mount paths by claim. `data` sorts first, as the directory with the metadata must. */}}
{{- define "millrace.disks" -}}
data: /var/lib/millrace
{{- range untilStep 2 (add1 .Values.storage.disks | int) 1 }}
data{{ . }}: /var/lib/millrace{{ . }}
{{- end }}
{{- end }}

{{/* What the kubelet cannot compute or check; empty if there is none. */}}
{{- define "millrace.prelude" -}}
{{- if not (include "millrace.peerSecret" .) }}
# After a rollback, the other pods may still require the certificate that the chart has issued.
identity=/etc/millrace/issued/identity.pem
if [ -f $identity ]; then set -- "$@" --peer-identity=$identity --peer-identity-optional; fi
{{- end }}
{{- if .Values.racks.enabled }}
: "${ZONE:?racks.enabled needs Kubernetes 1.35, or the feature gate PodTopologyLabelsAdmission}"
{{- end }}
{{- if eq .Values.external.type "NodePort" }}
{{- with .Values.external.domain }}
host=$POD.{{ . }}
{{- else }}
case $HOST_IP in *:*) host=[$HOST_IP] ;; *) host=$HOST_IP ;; esac
{{- end }}
set -- "$@" "--advertise=EXTERNAL://$host:$(({{ int .Values.external.firstNodePort }} + ${POD##*-}))"
{{- end }}
{{- end }}
