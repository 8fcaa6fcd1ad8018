# For a parent chart's `condition: dnslb.enabled`. This chart does not read it.
enabled: true

# raft: members that elect among themselves (StatefulSet, volumes, certificates).
# k8s: replicas, of which the holder of a Lease writes (Deployment, no volumes).
election: raft
# Default: three with raft, two with k8s. With raft, use an odd number. `replicas` means the same.
# 0 stops dnslb and keeps its state; DNS records stay as they are.
replicaCount: null
replicas: null

# nameOverride replaces `dnslb` in the names of all objects, fullnameOverride the whole name. Do not
# change them later: the pods would start with new, empty volumes.
nameOverride: ""
fullnameOverride: ""
# Adds the label app.kubernetes.io/component to all selectors. If one release contains this chart
# several times (aliases), give each a different value. It cannot be changed after the installation.
component: ""
# For all objects.
commonLabels: {}

image:
  repository: registry.example.org/dnslb
  # The version of the chart's program.
  tag: ""
  # Such as sha256:...; used instead of the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# dnslb.toml, the same for all instances. Leave out what the chart sets: election,
# instance-identifier, raft and Kubernetes settings, listen, port and directories.
config: |
  owner-id = "example"
  provider = "bind"
  bind-server = "192.0.2.53"
  bind-key-file = "/etc/dnslb/provider/tsig.key"

  [lb]
  "www.example.org" = ["https://192.0.2.1:443", "https://192.0.2.2:443"]

# A Secret that you make before the installation; its keys are files in /etc/dnslb/provider. Empty:
# none.
providerSecret: dnslb-provider
# Refuse an installation whose Secrets are missing. Set this to false if something else makes them
# at the same time.
checkSecrets: true
# More settings as variables: the flag in capitals, with _ instead of -. An entry replaces the
# chart's variable of the same name.
extraEnv: []
# More flags. Only the daemon sees them, not `dnslb check` and `dnslb plan` in the pod.
extraArgs: []
# Sidecars and init containers. They can mount extraVolumes.
extraContainers: []
extraInitContainers: []
extraVolumes: []
# Mounts of the dnslb container.
extraVolumeMounts: []

raft:
  # A Secret that you make before the installation: ca.crt, and for each member POD.crt and POD.key
  # (dnslb pki).
  tlsSecret: dnslb-tls
  # Empty: `helm install` lets the first pod found the cluster. Tools that only render the chart
  # (Argo CD) need a ConfigMap that you make; its key `pod` names the pod.
  founderConfigMap: ""
  # Kubernetes refuses to change this in an installation that exists (see the guide).
  storage:
    size: 1Gi
    # The cluster's default one.
    className: null

# Receive reports of health agents outside of Kubernetes. List them as `agents` in `config`. Only
# with raft, whose members share the reports.
agents:
  enabled: false
  # ClusterIP, or LoadBalancer for those outside of the cluster.
  serviceType: ClusterIP

k8s:
  # The name of the Lease and of its ConfigMap. Empty: that of the other objects.
  lockName: ""

serviceAccount:
  create: true
  # Empty: that of the other objects. With `create: false`, an existing account (empty: `default`).
  name: ""
  annotations: {}

rbac:
  # With k8s: create the Role and the RoleBinding for the Lease and its ConfigMap.
  create: true

networkPolicy:
  enabled: true
  # The namespace of Prometheus.
  monitoringNamespace: monitoring

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 15s
  # The labels by which your Prometheus selects them, such as `release: kube-prometheus-stack`.
  labels: {}
prometheusRule:
  enabled: false
  labels: {}

# Set no CPU limit: a throttled instance loses its lease.
resources:
  requests: {cpu: 100m, memory: 128Mi}
  limits: {memory: 512Mi}
# OpenShift chooses the ids itself. There, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
# Use the node's network. Ports 8080 (metrics and probes, not authenticated), 3648 (raft) and 8443
# (agents) are then open on the node, and most network plugins do not apply the NetworkPolicy.
hostNetwork: false
# Empty: ClusterFirst, or ClusterFirstWithHostNet with hostNetwork. Raft members find each other
# through the cluster's DNS.
dnsPolicy: ""
dnsConfig: {}
# null: spread over nodes (required with raft, preferred with k8s). A list replaces that default;
# an entry without a labelSelector selects these pods.
topologySpreadConstraints: null
priorityClassName: ""
nodeSelector: {}
affinity: {}
tolerations: []
podAnnotations: {}
podLabels: {}
