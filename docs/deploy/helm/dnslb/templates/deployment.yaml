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
    rollingUpdate:
      # On the host's network, a surge pod would need a spare node for its port.
      maxSurge: {{ empty .Values.hostNetwork | ternary 1 0 }}
      # All but one. The remaining old replica leads until a new one is available, so no old replica
      # has to read the state that a newer release stores, or reverts its configuration.
      maxUnavailable: 99%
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
