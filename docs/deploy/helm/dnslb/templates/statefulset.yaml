{{- if eq .Values.election "raft" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "dnslb.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "dnslb.name" . }}-raft
  replicas: {{ include "dnslb.replicas" . }}
  # Start all pods at once after a full outage.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 15
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "dnslb.selector" . | nindent 6 }}
  template:
    metadata:
      {{- include "dnslb.podMetadata" . | nindent 6 }}
    spec:
      {{- include "dnslb.podSpec" . | nindent 6 }}
      automountServiceAccountToken: {{ not (empty (include "dnslb.discovers" .)) }}
      containers:
        - {{- include "dnslb.container" . | nindent 10 }}
          {{- with .Values.extraArgs }}
          args:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          env:
            {{- include "dnslb.env" . | nindent 12 }}
          ports:
            - name: raft
              containerPort: 3648
            - name: http
              containerPort: 8080
            {{- if .Values.agents.enabled }}
            - name: healthd
              containerPort: 8443
            {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/dnslb}
            {{- include "dnslb.mounts" . | nindent 12 }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        {{- include "dnslb.volumes" . | nindent 8 }}
  # Everything below this line is immutable.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.raft.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.raft.storage.size }}}
{{- end }}
