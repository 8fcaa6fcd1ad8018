# Agents may connect from anywhere; they authenticate with client certificates.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: dnslb-agents
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: dnslb
      app.kubernetes.io/instance: dnslb
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: healthd
