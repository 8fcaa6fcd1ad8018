{{- /* Valid for a day, so that an upgrade can still fix a failed first start. A ConfigMap of this name
that was created by hand is left unchanged. */}}
{{- if and (eq .Values.election "raft") (not .Values.raft.founderConfigMap) (include "dnslb.needsBootstrap" .) }}
{{- $found := lookup "v1" "ConfigMap" .Release.Namespace (include "dnslb.founder" .) }}
{{- if or (not $found) (eq .Release.Name (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $found)) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "dnslb.founder" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
data:
  pod: {{ include "dnslb.name" . }}-0
  until: {{ now | unixEpoch | int64 | add 86400 | quote }}
{{- end }}
{{- end }}
