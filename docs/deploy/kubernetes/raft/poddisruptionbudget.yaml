# Keep a quorum: two of three voters.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: dnslb
spec:
  maxUnavailable: 1
  # An unready pod does not block a node drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: dnslb
      app.kubernetes.io/instance: dnslb
