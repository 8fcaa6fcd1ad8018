{{/* Pod settings shared by the StatefulSet and the Deployment. */}}
{{- define "dnslb.podMetadata" -}}
labels:
  {{- merge (include "dnslb.selector" . | fromYaml) .Values.podLabels .Values.commonLabels | toYaml | nindent 2 }}
annotations:
  # A configuration change triggers a rolling restart.
  checksum/config: {{ .Values.config | sha256sum }}
  {{- with .Values.podAnnotations }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}

{{- define "dnslb.podSpec" -}}
serviceAccountName: {{ include "dnslb.serviceAccount" . }}
# The variables that Kubernetes injects for Services could be mistaken for dnslb settings.
enableServiceLinks: false
# dnslb releases its lease and exits within 5 s.
terminationGracePeriodSeconds: 15
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with include "dnslb.spread" . | fromYamlArray }}
topologySpreadConstraints:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- if .Values.hostNetwork }}
hostNetwork: true
{{- end }}
{{- /* With the default policy, a pod on the host's network cannot resolve the other members. */}}
{{- with .Values.dnsPolicy | default (empty .Values.hostNetwork | ternary "" "ClusterFirstWithHostNet") }}
dnsPolicy: {{ . }}
{{- end }}
{{- with .Values.extraInitContainers }}
initContainers:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- range $key := list "imagePullSecrets" "nodeSelector" "affinity" "tolerations" "dnsConfig" }}
{{- with index $.Values $key }}
{{ $key }}:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}

{{/* The topology spread constraints. One without a labelSelector selects these pods. */}}
{{- define "dnslb.spread" -}}
{{- $constraints := .Values.topologySpreadConstraints -}}
{{- if kindIs "invalid" $constraints -}}
{{- /* Two Raft members on one node fail together, and the third has no quorum. */ -}}
{{- $when := eq .Values.election "raft" | ternary "DoNotSchedule" "ScheduleAnyway" -}}
{{- $constraints = list (dict "maxSkew" 1 "topologyKey" "kubernetes.io/hostname" "whenUnsatisfiable" $when) -}}
{{- end -}}
{{- $constraints = deepCopy $constraints -}}
{{- range $constraints -}}
{{- if not (hasKey . "labelSelector") -}}
{{- $_ := set . "labelSelector" (dict "matchLabels" (include "dnslb.selector" $ | fromYaml)) -}}
{{- end -}}
{{- end -}}
{{- toYaml $constraints -}}
{{- end }}

{{- define "dnslb.container" -}}
name: dnslb
{{- if .Values.image.digest }}
image: {{ .Values.image.repository }}@{{ .Values.image.digest }}
{{- else }}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
startupProbe:
  httpGet: {path: /healthz, port: http}
  periodSeconds: 2
  failureThreshold: 60
# Followers are ready too. With a configuration error, dnslb runs but is not ready, which stops a
# rollout.
readinessProbe:
  httpGet: {path: /readyz, port: http}
  periodSeconds: 5
# Checks only that the event loop responds; provider and election problems never fail it.
livenessProbe:
  httpGet: {path: /healthz, port: http}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 3
resources:
  {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  {{- toYaml .Values.securityContext | nindent 2 }}
{{- end }}

{{- define "dnslb.mounts" -}}
- {name: tmp, mountPath: /tmp}
- {name: config, mountPath: /etc/dnslb/dnslb.toml, subPath: dnslb.toml, readOnly: true}
{{- if eq .Values.election "raft" }}
- {name: tls, mountPath: /etc/dnslb/tls, readOnly: true}
{{- end }}
{{- if .Values.providerSecret }}
- {name: provider, mountPath: /etc/dnslb/provider, readOnly: true}
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "dnslb.volumes" -}}
# Holds the control socket, in a directory that only dnslb can access.
- name: tmp
  emptyDir: {sizeLimit: 64Mi}
- name: config
  configMap: {name: {{ include "dnslb.name" . }}-config}
{{- if eq .Values.election "raft" }}
- name: tls
  secret: {secretName: {{ .Values.raft.tlsSecret }}, defaultMode: 0440}
{{- end }}
{{- with .Values.providerSecret }}
- name: provider
  secret: {secretName: {{ . }}, defaultMode: 0440}
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}
