{{- /* Fail early with a clear error, where Helm can look up the objects in the cluster. */}}
{{- $namespace := .Release.Namespace }}
{{- if and .Release.IsInstall .Values.checkSecrets (lookup "v1" "ConfigMap" $namespace "kube-root-ca.crt") }}
{{- range compact (list .Values.providerSecret (eq .Values.election "raft" | ternary .Values.raft.tlsSecret "")) }}
{{- if not (lookup "v1" "Secret" $namespace .) }}
{{- fail (printf "Secret %s not found in namespace %s: create it first (see docs/deploy/helm/README.md), or set checkSecrets=false" . $namespace) }}
{{- end }}
{{- end }}
{{- end }}
{{- if and .Release.IsUpgrade (eq .Values.election "raft") }}
{{- range dig "spec" "volumeClaimTemplates" list (lookup "apps/v1" "StatefulSet" $namespace (include "dnslb.name" .)) }}
{{- $size := .spec.resources.requests.storage }}
{{- if ne (include "dnslb.mebibytes" $size) (include "dnslb.mebibytes" $.Values.raft.storage.size) }}
{{- fail (printf "cannot change raft.storage.size from %s to %s: the volume claim templates of a StatefulSet are immutable. To resize the volumes, see docs/deploy/helm/README.md" $size $.Values.raft.storage.size) }}
{{- end }}
{{- end }}
{{- end }}
