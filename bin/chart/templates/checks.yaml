{{- /* Rejects what the schema cannot express, with a remedy. Renders nothing. */ -}}
{{- $name := .Release.Name }}
{{- $replicas := int .Values.replicas }}

{{- if not .Values.image.repository }}
{{- fail "image.repository is not set. Push the image to a registry, and add --set image.repository=REGISTRY/millrace." }}
{{- end }}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,47}$" $name) }}
{{- fail (printf "the release name %s cannot name a Service. Start with a letter, and use at most 48 letters, digits and dashes." $name) }}
{{- end }}
{{- if hasKey .Values.podLabels "app" }}
{{- fail "podLabels.app would replace the label that selects the pods. Use another name." }}
{{- end }}
{{- if lt $replicas (int .Values.voters) }}
{{- fail "replicas is less than voters. Raise replicas, or set voters to 3." }}
{{- end }}
{{- if gt (int .Values.storage.disks) (int .Values.cpus) }}
{{- fail "storage.disks exceeds cpus, so a disk would have no shard. Raise cpus, or use fewer disks." }}
{{- end }}
{{- if and .Values.monitoring.enabled .Values.sasl.secretName (not .Values.monitoring.secretName) }}
{{- fail "with SASL, /metrics requires a user. Set monitoring.secretName to a Secret with its username and password, and allow it Describe on the cluster." }}
{{- end }}
{{- if and .Values.monitoring.secretName (not .Values.sasl.secretName) }}
{{- fail "monitoring.secretName names a SASL user, but SASL is off. Set sasl.secretName too." }}
{{- end }}

{{- with .Values.external }}
{{- if and .type (not $.Values.sasl.secretName) (not .allowAnonymous) }}
{{- fail "external.type would let anyone who reaches the port read and delete every topic. Set sasl.secretName, or external.allowAnonymous=true." }}
{{- end }}
{{- if and (eq .type "LoadBalancer") (not .domain) }}
{{- fail "external.type=LoadBalancer needs external.domain: a pod has to know its address before its load balancer exists." }}
{{- end }}
{{- end }}

{{- with .Values.tiering }}
{{- if and (not .url) (or .endpoint .region .secretName .instanceCredentials) }}
{{- fail "tiering has values, but no bucket. Set tiering.url." }}
{{- end }}
{{- end }}

{{- $namespace := .Release.Namespace }}
{{- $issued := include "millrace.issuedSecret" . }}
{{- $wanted := include "millrace.peerSecret" . }}
{{- /* With access to Kubernetes, even an empty list has a kind. */}}
{{- if and $wanted (not .Values.peerTls.secretName) (not (lookup "v1" "Service" $namespace "")) }}
{{- fail (printf "without access to Kubernetes, as in `helm template` or Argo CD, each rendering would issue a new CA for the nodes. Set peerTls.secretName: to %s if Helm has created that Secret, or else to a Secret whose identity.pem is a file from `millrace cluster authority`. Running nodes without a certificate also need peerTls.allowPlaintext=true for one rollout. For a preview, use --dry-run=server." $issued) }}
{{- end }}

{{- /* The rest compares with the installed release. `helm template` finds none. */}}
{{- $installed := include "millrace.installed" (list . "replicas") | int }}
{{- if $installed }}
{{- range untilStep $installed $replicas 1 }}
{{- $pod := printf "%s-%d" $name . }}
{{- if and (not (lookup "v1" "Pod" $namespace $pod)) (lookup "v1" "PersistentVolumeClaim" $namespace (print "data-" $pod)) }}
{{- fail (printf "the claim data-%s is left from scaling down, and the data of a removed node cannot be used again. Once `millrace cluster status` says healthy, delete the claims of pod %s." $pod $pod) }}
{{- end }}
{{- end }}
{{- else if lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $name $replicas) }}
{{- fail (printf "the claim data-%s-%d belongs to a pod beyond replicas. Install with the earlier number of replicas, or delete the claim if it is left from scaling down." $name $replicas) }}
{{- end }}

{{- $spare := printf "data%d-%s-0" (add1 .Values.storage.disks) $name }}
{{- if lookup "v1" "PersistentVolumeClaim" $namespace $spare }}
{{- fail (printf "the claim %s is beyond storage.disks, and the nodes would lose the replicas on such disks. Keep the earlier number." $spare) }}
{{- end }}

{{- $protocol := include "millrace.protocol" . }}
{{- $before := include "millrace.installed" (list . "protocol") | default $protocol }}
{{- $hasOtherPorts := or .Values.external.type .Values.schemaRegistry.enabled .Values.http.enabled }}
{{- $keepsClients := and (eq $before "PLAINTEXT") .Values.keepPlaintext (not $hasOtherPorts) }}
{{- if not (or (eq $before $protocol) $keepsClients .Values.allowProtocolChange) }}
{{- fail (printf "changing from %s to %s disconnects clients until they follow. keepPlaintext=true keeps those of port 9092, but no external or HTTP clients. To go on, set allowProtocolChange=true." $before $protocol) }}
{{- end }}

{{- /* A new pod has to reach the ready ones. An unready pod does not count, since this upgrade may be what repairs it. */}}
{{- $fallback := lookup "v1" "Secret" $namespace $issued | empty | ternary "" $issued }}
{{- $next := $wanted | default $fallback }}
{{- range until (.Values.stopped | ternary 0 $installed) }}
{{- $podName := printf "%s-%d" $name . }}
{{- $pod := lookup "v1" "Pod" $namespace $podName }}
{{- range dig "status" "conditions" list $pod }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- $current := "" }}
{{- range $pod.spec.volumes }}
{{- if and (eq .name "peer") .secret }}
{{- $current = .secret.secretName }}
{{- else if eq .name "issued" }}
{{- $current = $fallback }}
{{- end }}
{{- end }}
{{- if not $current }}
{{- if and $.Values.peerTls.secretName (not $.Values.peerTls.allowPlaintext) }}
{{- fail (printf "pod %s has no certificate, so new pods would reject it. Set peerTls.allowPlaintext=true until the rollout is complete." $podName) }}
{{- end }}
{{- else if and (eq $current $issued) (not $fallback) }}
{{- fail (printf "pod %s uses the Secret %s, which is gone. Restore it: `kubectl exec %s -- cat /etc/millrace/peer/identity.pem | kubectl create secret generic %s --from-file=identity.pem=/dev/stdin`." $podName $issued $podName $issued) }}
{{- else if not $next }}
{{- if not (has "--peer-identity-optional" (first $pod.spec.containers).args) }}
{{- fail (printf "pod %s would reject new pods without a certificate. First complete a rollout with peerTls.secretName=%s and peerTls.allowPlaintext=true." $podName $current) }}
{{- end }}
{{- else if and (ne $current $next) (ne (include "millrace.authorities" (list $namespace $current)) (include "millrace.authorities" (list $namespace $next))) }}
{{- fail (printf "pod %s would reject new pods, because the Secret %s is missing or has other CAs than %s. Set peerTls.secretName to %s or to a copy of it, and rotate the CA within that Secret. Or stop all pods first, with stopped=true." $podName $next $current $current) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $claims := .spec.volumeClaimTemplates }}
{{- $storage := $.Values.storage }}
{{- $isSameSize := eq (dig "metadata" "annotations" "millrace/disk-size" $storage.size .) $storage.size }}
{{- $isSameClass := eq (first $claims | dig "spec" "storageClassName" "") $storage.className }}
{{- if not (and $isSameSize $isSameClass (eq (len $claims) (int $storage.disks))) }}
{{- fail (printf "Kubernetes cannot change the storage of a StatefulSet. Run `kubectl delete statefulset %s --cascade=orphan`, which leaves the pods running, and upgrade again. After adding disks, delete the pods one by one, from the first. Existing claims keep their size and class." $name) }}
{{- end }}
{{- end }}
