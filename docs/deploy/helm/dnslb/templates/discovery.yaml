{{- /* Read-only access for the k8s:// sources of endpoints-from. */}}
{{- if and (include "dnslb.discovers" .) (dig "create" true (.Values.rbac | default dict)) }}
{{- /* Releases in different namespaces may have the same name, and these objects live outside the
release's namespace. A colon cannot occur in either part. */}}
{{- $name := printf "%s:%s:discovery" (include "dnslb.name" .) .Release.Namespace }}
{{- if .Values.discovery.nodes }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name | quote }}
subjects:
  - kind: ServiceAccount
    name: {{ include "dnslb.serviceAccount" . }}
    namespace: {{ .Release.Namespace | quote }}
{{- end }}
{{- $rules := dict }}
{{- range $resource, $group := dict "services" "" "ingresses" "networking.k8s.io" "gateways" "gateway.networking.k8s.io" }}
{{- range index $.Values.discovery $resource }}
{{- $parts := splitList "/" . }}
{{- $rule := dict "apiGroups" (list $group) "resources" (list $resource) "resourceNames" (rest $parts) "verbs" (list "list" "watch") }}
{{- $_ := set $rules (first $parts) (append (get $rules (first $parts) | default list) $rule) }}
{{- end }}
{{- end }}
{{- range $namespace, $own := $rules }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name | quote }}
  namespace: {{ $namespace | quote }}
  labels:
    {{- include "dnslb.labels" $ | nindent 4 }}
rules:
  {{- toYaml $own | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name | quote }}
  namespace: {{ $namespace | quote }}
  labels:
    {{- include "dnslb.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name | quote }}
subjects:
  - kind: ServiceAccount
    name: {{ include "dnslb.serviceAccount" $ }}
    namespace: {{ $.Release.Namespace | quote }}
{{- end }}
{{- end }}
