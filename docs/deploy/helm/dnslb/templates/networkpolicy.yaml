{{- if .Values.networkPolicy.enabled }}
# Who may come in. Out goes anywhere: to the endpoints, the provider, the name servers and the API.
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
    # Members among themselves.
    - from:
        - podSelector:
            matchLabels:
              {{- include "dnslb.selector" . | nindent 14 }}
      ports:
        - port: raft
    {{- end }}
    # Prometheus; the kubelet of the node is let in by itself.
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ .Values.networkPolicy.monitoringNamespace | quote }}
      ports:
        - port: http
{{- if .Values.agents.enabled }}
---
# Agents may come from anywhere: their certificates say who they are.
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
