# For a [discover] table that reads this cluster: see docs/guides/discovered-names.md.
# Apply it with kubectl apply -f, and set automountServiceAccountToken: true in the pod.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dnslb-discover
rules:
  - {apiGroups: [networking.k8s.io], resources: [ingresses], verbs: [list, watch]}
  - {apiGroups: [gateway.networking.k8s.io], resources: [httproutes], verbs: [list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  - {apiGroups: [gateway.networking.k8s.io], resources: [gateways, listenersets], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: dnslb-discover
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: dnslb-discover
subjects:
  - kind: ServiceAccount
    name: dnslb
    namespace: dns
