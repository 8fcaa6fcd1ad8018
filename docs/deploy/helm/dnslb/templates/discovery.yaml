{{- /* Access for the k8s:// sources of endpoints-from and of [discover] tables. */}}
{{- if and (include "dnslb.discovers" .) .Values.rbac.create }}
{{- /* Releases in different namespaces may have the same name, and these objects live outside the
release's namespace. A colon cannot occur in either part. */}}
{{- $name := printf "%s:%s:discovery" (include "dnslb.name" .) .Release.Namespace }}
{{- /* Each entry is NAMESPACE/NAME or NAMESPACE, where * stands for the whole cluster. */}}
{{- $entries := pick .Values.discovery "services" "ingresses" "gateways" "httproutes" }}
{{- if .Values.discovery.nodes }}
{{- $_ := set $entries "nodes" (list "*") }}
{{- end }}
{{- /* A route may refer to a Gateway or a ListenerSet in any namespace, so dnslb watches all of them. */}}
{{- if $entries.httproutes }}
{{- $_ := set $entries "gateways" (list "*") }}
{{- $_ := set $entries "listenersets" (list "*") }}
{{- end }}
{{- $gatewayApi := "gateway.networking.k8s.io" }}
{{- $rules := dict }}
{{- range $resource, $group := dict "nodes" "" "services" "" "ingresses" "networking.k8s.io" "gateways" $gatewayApi "httproutes" $gatewayApi "listenersets" $gatewayApi }}
{{- range index $entries $resource }}
{{- $parts := splitList "/" . }}
{{- $rule := dict "apiGroups" (list $group) "resources" (list $resource) "verbs" (list "list" "watch") }}
{{- with rest $parts }}
{{- $_ := set $rule "resourceNames" . }}
{{- end }}
{{- $_ := set $rules (first $parts) (append (get $rules (first $parts) | default list) $rule) }}
{{- end }}
{{- end }}
{{- /* A [discover] table records Events on the objects that declare its names. */}}
{{- range concat ($entries.ingresses | default list) ($entries.httproutes | default list) | uniq }}
{{- if not (contains "/" .) }}
{{- $rule := dict "apiGroups" (list "") "resources" (list "events") "verbs" (list "create") }}
{{- $_ := set $rules . (append (get $rules .) $rule) }}
{{- end }}
{{- end }}
{{- if hasKey $rules "*" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
rules:
  {{- toYaml (get $rules "*") | nindent 2 }}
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
{{- range $namespace, $own := omit $rules "*" }}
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
