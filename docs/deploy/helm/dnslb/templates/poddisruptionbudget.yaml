# Keep two of three Raft voters, or one of two Lease replicas.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "dnslb.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # An unready pod does not block a node drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "dnslb.selector" . | nindent 6 }}
