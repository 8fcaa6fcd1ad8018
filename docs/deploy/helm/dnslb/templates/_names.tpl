{{/* The name of all objects: fullnameOverride, or the release name plus the chart name if missing. */}}
{{- define "dnslb.name" -}}
{{- $program := .Values.nameOverride | default .Chart.Name | lower -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 50 | trimSuffix "-" -}}
{{- else if contains $program .Release.Name -}}
{{- .Release.Name | trunc 50 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $program | trunc 50 | trimSuffix "-" -}}
{{- end -}}
{{- end }}

{{/* Workload selectors are immutable: the same values must give the same labels in every release. */}}
{{- define "dnslb.selector" -}}
app.kubernetes.io/name: dnslb
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- with .Values.component }}
app.kubernetes.io/component: {{ . | quote }}
{{- end }}
{{- end }}

{{/* A version as a label value. Flux appends +REVISION, and a label may not contain "+". */}}
{{- define "dnslb.labelValue" -}}
{{- . | replace "+" "_" | trunc 63 | trimAll "-_." -}}
{{- end }}

{{- define "dnslb.labels" -}}
{{- $chart := dict "helm.sh/chart" (include "dnslb.labelValue" (printf "%s-%s" .Chart.Name .Chart.Version)) -}}
{{- $_ := set $chart "app.kubernetes.io/version" (include "dnslb.labelValue" .Chart.AppVersion) -}}
{{- $_ := set $chart "app.kubernetes.io/managed-by" .Release.Service -}}
{{- merge (include "dnslb.selector" . | fromYaml) $chart .Values.commonLabels | toYaml -}}
{{- end }}

{{- define "dnslb.serviceAccount" -}}
{{- .Values.serviceAccount.name | default (.Values.serviceAccount.create | ternary (include "dnslb.name" .) "default") -}}
{{- end }}

{{/* Non-empty if dnslb discovers endpoints or names in this cluster. */}}
{{- define "dnslb.discovers" -}}
{{- if .Values.discovery | values | compact }}true{{ end -}}
{{- end }}

{{- define "dnslb.lock" -}}
{{- .Values.k8s.lockName | default (include "dnslb.name" .) -}}
{{- end }}

{{/* Tests for null, because `default` would also replace 0. */}}
{{- define "dnslb.replicas" -}}
{{- $given := list -}}
{{- range list .Values.replicaCount .Values.replicas -}}
{{- if not (kindIs "invalid" .) -}}
{{- $given = append $given (int .) | uniq -}}
{{- end -}}
{{- end -}}
{{- if gt (len $given) 1 -}}
{{- fail "replicas and replicaCount are aliases but have different values: set only one" -}}
{{- end -}}
{{- append $given (eq .Values.election "raft" | ternary 3 2) | first -}}
{{- end }}

{{/* Converts a size to MiB for comparison, because Kubernetes may store 1Gi as 1024Mi. */}}
{{- define "dnslb.mebibytes" -}}
{{- $factors := dict "Mi" 1 "Gi" 1024 "Ti" 1048576 -}}
{{- mul (regexFind "^[0-9]+" .) (get $factors (regexFind "[A-Z]i$" .) | default 0) -}}
{{- end }}
