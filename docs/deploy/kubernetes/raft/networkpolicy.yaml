# Restricts ingress only. dnslb needs egress to the endpoints, the provider, the name servers and,
# with a Lease, the API server.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: dnslb
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: dnslb
      app.kubernetes.io/instance: dnslb
  policyTypes: [Ingress]
  ingress:
    # Raft traffic between members.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: dnslb
              app.kubernetes.io/instance: dnslb
      ports:
        - port: raft
    # Prometheus. The kubelet's probes are always allowed.
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: monitoring
      ports:
        - port: http
