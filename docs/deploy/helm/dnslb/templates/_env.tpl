{{/* The container's variables: the chart's own, then extraEnv. An entry of extraEnv replaces the
chart's of the same name, because server-side apply (Helm 4) rejects duplicates. */}}
{{- define "dnslb.env" -}}
{{- $extra := .Values.extraEnv | default list -}}
{{- $replacements := dict -}}
{{- range $extra -}}
{{- $_ := set $replacements .name . -}}
{{- end -}}
{{- $env := list -}}
{{- range include "dnslb.defaultEnv" . | fromYamlArray -}}
{{- if not (hasKey $replacements .name) -}}
{{- $env = append $env . -}}
{{- else if eq .name "POD_NAME" -}}
{{- /* It stays first: $(POD_NAME) is expanded only in later variables. */ -}}
{{- $env = append $env (get $replacements .name) -}}
{{- $extra = without $extra (get $replacements .name) -}}
{{- end -}}
{{- end -}}
{{- concat $env $extra | toYaml -}}
{{- end }}

{{/* Settings are environment variables, so that `dnslb plan` and other commands run with
`kubectl exec` see them too. */}}
{{- define "dnslb.defaultEnv" -}}
- name: POD_NAME
  valueFrom:
    fieldRef:
      fieldPath: metadata.name
- name: CFG
  value: /etc/dnslb/dnslb.toml
- name: ELECTION
  value: {{ .Values.election }}
- name: INSTANCE_ID
  value: $(POD_NAME)
- name: LISTEN
  value: 0.0.0.0
- name: PORT
  value: "8080"
- name: JSON_LOGGING
  value: "true"
{{- if eq .Values.election "k8s" }}
- name: K8S_LOCK_NAME
  value: {{ include "dnslb.lock" . | quote }}
- name: K8S_LOCK_NAMESPACE
  valueFrom:
    fieldRef:
      fieldPath: metadata.namespace
{{- else }}
- name: RAFT_ADDRESS
  value: $(POD_NAME).{{ include "dnslb.name" . }}-raft:3648
- name: RAFT_LISTEN
  value: 0.0.0.0:3648
- name: RAFT_DIR
  value: /var/lib/dnslb
- name: RAFT_CA
  value: /etc/dnslb/tls/ca.crt
- name: RAFT_CRT
  value: /etc/dnslb/tls/$(POD_NAME).crt
- name: RAFT_KEY
  value: /etc/dnslb/tls/$(POD_NAME).key
- name: FOUNDER
  valueFrom:
    configMapKeyRef:
      name: {{ include "dnslb.founder" . | quote }}
      key: pod
      optional: true
- name: FOUNDER_UNTIL
  valueFrom:
    configMapKeyRef:
      name: {{ include "dnslb.founder" . | quote }}
      key: until
      optional: true
{{- if .Values.agents.enabled }}
- name: HEALTHD_LISTEN
  value: 0.0.0.0:8443
- name: HEALTHD_CA
  value: /etc/dnslb/tls/ca.crt
- name: HEALTHD_CRT
  value: /etc/dnslb/tls/$(POD_NAME).crt
- name: HEALTHD_KEY
  value: /etc/dnslb/tls/$(POD_NAME).key
{{- end }}
{{- end }}
{{- end }}
