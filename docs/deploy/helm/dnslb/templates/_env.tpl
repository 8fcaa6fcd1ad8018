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
{{- with include "dnslb.firstMembers" . }}
- name: RAFT_FIRST_MEMBERS
  value: {{ . | quote }}
{{- end }}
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

{{/* Every pod as ID=ADDRESS. They bootstrap a cluster only if none of them belongs to one, so a pod
that loses its volume never starts a second cluster. Empty if the values have their own bootstrap
settings, or a RAFT_ADDRESS that is not known until the pod runs. */}}
{{- define "dnslb.firstMembers" -}}
{{- $name := include "dnslb.name" . -}}
{{- $address := printf "$(POD_NAME).%s-raft:3648" $name -}}
{{- range .Values.extraEnv -}}
{{- if eq .name "RAFT_ADDRESS" -}}
{{- $address = .value | default "" -}}
{{- end -}}
{{- end -}}
{{- $isKnown := and (contains "$(POD_NAME)" $address) (not (contains "$(" (replace "$(POD_NAME)" "" $address))) -}}
{{- $inPod := regexMatch "(?i)raft.(bootstrap|first.members)" (toYaml (list .Values.extraEnv .Values.extraArgs)) -}}
{{- $inFile := regexMatch "(?m)^\\s*raft-(bootstrap|first-members)" (.Values.config | default "") -}}
{{- $members := list -}}
{{- if and $isKnown (not $inPod) (not $inFile) -}}
{{- range until (int (include "dnslb.replicas" .)) -}}
{{- $pod := printf "%s-%d" $name . -}}
{{- $members = append $members (printf "%s=%s" $pod (replace "$(POD_NAME)" $pod $address)) -}}
{{- end -}}
{{- end -}}
{{- join "," $members -}}
{{- end }}
