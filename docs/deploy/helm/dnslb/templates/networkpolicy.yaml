{{- if .Values.networkPolicy.enabled }}
# Restricts ingress only. dnslb needs egress to the endpoints, the provider, the name servers and,
# with a Lease or k8s:// sources, the API server.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "dnslb.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "dnslb.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    {{- if eq .Values.election "raft" }}
    # Raft traffic between members.
    - from:
        - podSelector:
            matchLabels:
              {{- include "dnslb.selector" . | nindent 14 }}
      ports:
        - port: raft
    {{- end }}
    # Prometheus. The kubelet's probes are always allowed.
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ .Values.networkPolicy.monitoringNamespace | quote }}
      ports:
        - port: http
{{- if .Values.agents.enabled }}
---
# Agents may connect from anywhere; they authenticate with client certificates.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "dnslb.name" . }}-agents
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "dnslb.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "dnslb.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: healthd
{{- end }}
{{- end }}
