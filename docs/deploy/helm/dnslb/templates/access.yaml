{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "dnslb.serviceAccount" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
{{- if and (eq .Values.election "k8s") .Values.rbac.create }}
---
# Least privilege: one Lease and one ConfigMap. RBAC cannot restrict `create` by resource name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "dnslb.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ include "dnslb.lock" . | quote }}]
    verbs: [get, list, watch, update]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ include "dnslb.lock" . | quote }}]
    verbs: [get, list, watch, update]
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "dnslb.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "dnslb.name" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "dnslb.serviceAccount" . }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
