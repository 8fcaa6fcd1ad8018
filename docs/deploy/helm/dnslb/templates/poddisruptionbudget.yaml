# Of three voters two must stay; of two replicas one.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "dnslb.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # A pod that is not ready does not keep a node from being drained.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "dnslb.selector" . | nindent 6 }}
