{{- if eq .Values.election "k8s" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "dnslb.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
spec:
  replicas: {{ include "dnslb.replicas" . }}
  minReadySeconds: 15
  strategy:
    type: RollingUpdate
    {{- if .Values.hostNetwork }}
    # A surge pod would need a spare node, because its host port is in use on the others.
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
    {{- else }}
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
    {{- end }}
  selector:
    matchLabels:
      {{- include "dnslb.selector" . | nindent 6 }}
  template:
    metadata:
      {{- include "dnslb.podMetadata" . | nindent 6 }}
    spec:
      {{- include "dnslb.podSpec" . | nindent 6 }}
      automountServiceAccountToken: true
      containers:
        - {{- include "dnslb.container" . | nindent 10 }}
          {{- with .Values.extraArgs }}
          args:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          env:
            {{- include "dnslb.env" . | nindent 12 }}
          ports:
            - name: http
              containerPort: 8080
          volumeMounts:
            {{- include "dnslb.mounts" . | nindent 12 }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      # Persistent state is stored in a ConfigMap next to the Lease.
      volumes:
        {{- include "dnslb.volumes" . | nindent 8 }}
{{- end }}
