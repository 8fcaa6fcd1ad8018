apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "dnslb.name" . }}-config
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
data:
  {{- /* With the indentation given, the file may begin with an indented line. */}}
  dnslb.toml: |2
    {{- .Values.config | nindent 4 }}
