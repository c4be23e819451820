{{- $disks := include "millrace.disks" . | fromYaml }}
{{- $secrets := dict }}
{{- range $name, $values := dict "tls" .Values.tls "sasl" .Values.sasl "peer" (dict "secretName" (include "millrace.peerSecret" .)) "tiering" .Values.tiering }}
{{- with $values.secretName }}
{{- $_ := set $secrets $name . }}
{{- end }}
{{- end }}
{{- if not $secrets.peer }}
{{- $_ := set $secrets "issued" (include "millrace.issuedSecret" .) }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "millrace.labels" . | nindent 4 }}
  annotations:
    millrace/disk-size: {{ .Values.storage.size }}
spec:
  serviceName: {{ .Release.Name }}
  replicas: {{ .Values.stopped | ternary 0 (int .Values.replicas) }}
  # The first node waits for the other founders.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "millrace.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $own := print (include "millrace.selector" .) "\n" (include "millrace.labels" .) | fromYaml }}
        {{- merge $own .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      # A rollout deletes a pod even while another is down. The broker then serves until it may stop.
      terminationGracePeriodSeconds: {{ add .Values.stopTimeoutSeconds 60 }}
      {{- if .Values.serviceAccount.annotations | or .Values.tiering.instanceCredentials }}
      serviceAccountName: {{ .Release.Name }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- include "millrace.podSpec" . | nindent 6 }}
      {{- if .Values.separateMachines }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "millrace.selector" . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.racks.enabled | ternary "DoNotSchedule" "ScheduleAnyway" }}
          {{- if .Values.racks.enabled }}
          nodeTaintsPolicy: Honor
          {{- end }}
          labelSelector:
            matchLabels:
              {{- include "millrace.selector" . | nindent 14 }}
      containers:
        - name: millrace
          image: {{ include "millrace.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext:
            {{- include "millrace.containerSecurityContext" . | nindent 12 }}
          {{- with include "millrace.prelude" . | trim }}
          command:
            - sh
            - -ec
            - |
              {{- . | nindent 14 }}
              exec millrace "$@"
            - millrace
          {{- end }}
          args:
            {{- include "millrace.args" . | nindent 12 }}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: MILLRACE_STOP_PERMIT_TIMEOUT
              value: {{ int .Values.stopTimeoutSeconds }}s
            {{- if .Values.peerTls.allowPlaintext }}
            - {name: MILLRACE_ALLOW_PLAINTEXT_PEERS, value: "true"}
            {{- end }}
            {{- include "millrace.clientEnv" . | nindent 12 }}
            {{- if .Values.racks.enabled }}
            - name: ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            {{- end }}
            {{- if eq .Values.external.type "NodePort" }}
            - name: HOST_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: admin, containerPort: 9644}
          resources:
            limits: {cpu: {{ int .Values.cpus | quote }}, memory: {{ .Values.memory }}}
          # A liveness probe could kill a node that is recovering.
          readinessProbe:
            httpGet: {path: /ready, port: 9644}
            periodSeconds: 2
            timeoutSeconds: 2
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            {{- range $name, $path := $disks }}
            - {name: {{ $name }}, mountPath: {{ $path }}}
            {{- end }}
            {{- range $name, $_ := $secrets }}
            - {name: {{ $name }}, mountPath: /etc/millrace/{{ $name }}, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- range $name, $secret := $secrets }}
        - name: {{ $name }}
          secret: {secretName: {{ quote $secret }}, defaultMode: 0440{{ if eq $name "issued" }}, optional: true{{ end }}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    {{- range $name, $_ := $disks }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: {{ $name }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ $.Values.storage.size }}}
    {{- end }}
