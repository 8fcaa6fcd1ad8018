# For a parent chart's `condition: dnslb.enabled`. This chart does not read it.
enabled: true

# Leader election. raft: a Raft cluster (StatefulSet; needs volumes and certificates). k8s: a
# Kubernetes Lease (Deployment; no volumes).
election: raft
# Default: 3 with raft (use an odd number), 2 with k8s. 0 stops dnslb and keeps its state and DNS
# records, without failover. `replicas` is an alias.
replicaCount: null
replicas: null

# nameOverride replaces `dnslb` in the names of all objects, fullnameOverride the whole name. Do not
# change them later: the pods would start with new, empty volumes.
nameOverride: ""
fullnameOverride: ""
# Adds the label app.kubernetes.io/component to all selectors. If one release includes this chart
# several times (aliases), give each a different value. Immutable after installation.
component: ""
# Labels added to all objects.
commonLabels: {}

image:
  repository: registry.example.org/dnslb
  # Defaults to the chart's appVersion.
  tag: ""
  # An image digest (sha256:...); takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The contents of dnslb.toml, shared by all instances. Omit what the chart sets: election,
# instance-identifier, Raft and Kubernetes settings, listen, port and directories.
# These URLs check each server's default website. To check the name's own, set host-header.
config: |
  owner-id = "example"
  provider = "bind"
  bind-server = "192.0.2.53"
  bind-key-file = "/etc/dnslb/provider/tsig.key"

  [lb]
  "www.example.org" = ["https://192.0.2.1:443", "https://192.0.2.2:443"]

# An existing Secret with provider credentials and the URLs of alert receivers, mounted at
# /etc/dnslb/provider. Empty: none.
providerSecret: dnslb-provider
# Fail the installation if a Secret is missing. Set to false if the Secrets are created at the same
# time as the release.
checkSecrets: true
# Extra environment variables. A setting's name is its flag in upper case, with _ for -. An entry
# replaces the chart's variable of the same name.
extraEnv: []
# Extra flags for the daemon. `dnslb check` and `dnslb plan` in the pod do not see them.
extraArgs: []
# Sidecars and init containers. They can mount extraVolumes.
extraContainers: []
extraInitContainers: []
extraVolumes: []
# Extra volume mounts for the dnslb container.
extraVolumeMounts: []

raft:
  # An existing Secret with ca.crt, and POD.crt and POD.key for each member (see `dnslb pki`).
  tlsSecret: dnslb-tls
  # Immutable after installation. To resize the volumes, see docs/deploy/helm/README.md.
  storage:
    size: 1Gi
    # null uses the default StorageClass.
    className: null

# Receive reports from external health agents; list them as `agents` in `config`. Requires raft,
# whose members share the reports.
agents:
  enabled: false
  # ClusterIP, or LoadBalancer for agents outside the cluster.
  serviceType: ClusterIP

k8s:
  # The name of the Lease and its ConfigMap. Defaults to the release's full name.
  lockName: ""

# What the k8s:// sources in `config` read from this cluster. Setting any of these mounts the
# service account token and grants list and watch on exactly these objects. An entry for a
# [discover] table also allows creating Events there.
discovery:
  nodes: false
  # Each entry is NAMESPACE/NAME. The namespaces must exist.
  services: []
  gateways: []
  # Each entry is NAMESPACE/NAME or, for a [discover] table, NAMESPACE or "*" (all namespaces).
  ingresses: []
  # For a [discover] table: NAMESPACE or "*". Any entry also grants all Gateways and ListenerSets.
  httproutes: []

serviceAccount:
  create: true
  # Defaults to the release's full name. With `create: false`, an existing account (or `default`).
  name: ""
  annotations: {}

rbac:
  # Create the roles and bindings for `discovery` and, with k8s, for the Lease and its ConfigMap.
  # To manage them yourself, see docs/deploy/kubernetes/lease/rbac.yaml.
  create: true

networkPolicy:
  enabled: true
  # The namespace of Prometheus.
  monitoringNamespace: monitoring

# For the Prometheus operator.
serviceMonitor:
  enabled: false
  interval: 15s
  # Labels that your Prometheus selects on, such as `release: kube-prometheus-stack`.
  labels: {}
prometheusRule:
  enabled: false
  labels: {}

# Do not set a CPU limit: a throttled leader can lose its lease.
resources:
  requests: {cpu: 100m, memory: 128Mi}
  limits: {memory: 512Mi}
# On OpenShift, which assigns the IDs itself, set runAsUser, runAsGroup and fsGroup to null.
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
# (agents) are then open on the node, and most network plugins do not apply the NetworkPolicy. Each
# pod needs its own node, and the namespace must allow privileged pods.
hostNetwork: false
# Empty: ClusterFirst, or ClusterFirstWithHostNet with hostNetwork. Raft members find each other
# through the cluster's DNS.
dnsPolicy: ""
dnsConfig: {}
# null: spread over nodes (required with raft, preferred with k8s). A list replaces that default,
# so include kubernetes.io/hostname. An entry without a labelSelector selects these pods.
topologySpreadConstraints: null
priorityClassName: ""
nodeSelector: {}
affinity: {}
tolerations: []
podAnnotations: {}
podLabels: {}
