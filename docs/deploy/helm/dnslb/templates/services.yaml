{{- if eq .Values.election "raft" }}
# Gives each member a stable DNS name. Members must resolve each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "dnslb.name" . }}-raft
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "dnslb.selector" . | nindent 4 }}
  clusterIP: None
  publishNotReadyAddresses: true
  ports:
    - name: raft
      port: 3648
      targetPort: raft
---
{{- end }}
# Lets Prometheus discover and scrape each pod.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "dnslb.name" . }}-metrics
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "dnslb.selector" . | nindent 4 }}
  clusterIP: None
  ports:
    - name: http
      port: 8080
      targetPort: http
{{- if .Values.agents.enabled }}
---
# Receives agent reports.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "dnslb.name" . }}-agents
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
spec:
  {{- if ne .Values.agents.serviceType "ClusterIP" }}
  type: {{ .Values.agents.serviceType }}
  {{- end }}
  selector:
    {{- include "dnslb.selector" . | nindent 4 }}
  ports:
    - name: healthd
      port: 8443
      targetPort: healthd
{{- end }}
