apiVersion: v1
kind: ServiceAccount
metadata:
  name: dnslb
automountServiceAccountToken: false
---
# Least privilege: one Lease and one ConfigMap. RBAC cannot restrict `create` by resource name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: dnslb
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [dnslb]
    verbs: [get, list, watch, update]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [dnslb]
    verbs: [get, list, watch, update]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: dnslb
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: dnslb
subjects:
  - kind: ServiceAccount
    name: dnslb
