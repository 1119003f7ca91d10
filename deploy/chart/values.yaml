# docs/reference/chart-values.md explains each value.

image:
  repository: gfs
  # Empty for the release of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

backup:
  # You must choose: the public key that `gfs backup-key FILE` prints, or "none".
  key: ""
  schedule: "17 * * * *"
  # How long backups are kept.
  days: 3
  # From this age of the last backup on, the cluster warns.
  lateAfter: 3h
  disk:
    size: 10Gi
    # Empty for that of the masters. Prefer one whose disks outlive their node.
    storageClass: ""
    # The name of a PVC of yours, instead of a new one.
    claim: ""
  resources:
    requests: {cpu: 10m, memory: 64Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}

# Counts only while the disks of all masters are empty.
restore:
  # A file on the disk of backups, or "newest".
  file: ""
  # A Secret with the private key in `key`.
  keySecret: ""

# Needs the Prometheus Operator.
monitoring:
  enabled: false
  # Those by which your Prometheus selects monitors and rules.
  labels: {}
  interval: 15s
  # A name of the gateways' --tls-names. Without a certificate they refuse Prometheus, and are left out.
  gatewayName: ""

clusterDomain: cluster.local

# Of masters and chunkservers: "[::]" for IPv6 and IPv4, or 0.0.0.0.
listenHost: "[::]"

# A ResourceQuota without limits. GKE admits pods of the critical priority classes only with one.
priorityQuota: true

# Added to what the security level "restricted" demands.
podSecurityContext:
  runAsUser: 999
  runAsGroup: 999
  fsGroup: 999

# These count only when the cluster is made.
cluster:
  replication: 3
  chunkSize: 64MiB
  trash: 3d

master:
  count: 3
  disk:
    size: 10Gi
    # Empty for the default class. Prefer local disks: gfs replicates by itself.
    storageClass: ""
  # With false, several may share a node, and fail together.
  onePerNode: true
  resources:
    requests: {cpu: 100m, memory: 512Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  # A node that shuts down stops critical pods last.
  priorityClassName: system-cluster-critical
  podAnnotations: {}
  podLabels: {}
  extraArgs: []

chunkserver:
  count: 3
  disk:
    size: 100Gi
    # Empty for the default class. Prefer local disks: gfs replicates by itself.
    storageClass: ""
  # With false, several may share a node, and fail together.
  onePerNode: true
  # The label of nodes that names their rack. A node without it is a rack of its own.
  rackLabel: topology.kubernetes.io/zone
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  # A node that shuts down stops critical pods last.
  priorityClassName: system-cluster-critical
  podAnnotations: {}
  podLabels: {}
  extraArgs: []

# The class of the PVCs that get a directory in gfs.
storageClass:
  # Empty for the name of the release.
  name: ""
  # Whether PVCs without a class get this one.
  default: false
  reclaimPolicy: Delete
  # replication, trash and max-entries.
  parameters: {}
  mountOptions: []
  # Whether there is a VolumeSnapshotClass: true, false, or auto for "if Kubernetes knows that kind".
  snapshotClass: auto

# Drains of nodes, and upgrades.
care:
  # Replicas that each chunk keeps while a chunkserver is stopped. Without a value: 2, or cluster.replication - 1 if that is less.
  keepReplicas: null
  # How long nothing is copied for a chunkserver that a drain or an upgrade has stopped.
  maintenanceMinutes: 30
  # How long `helm rollback` works after an upgrade to a new cluster version.
  holdVersionHours: 24

gateway:
  # 0 for no S3.
  count: 2
  # The directory whose subdirectories are the buckets.
  root: /buckets
  # Buckets that are made if they are missing.
  buckets: []
  # Close new buckets to other users.
  privateBuckets: false
  service:
    type: ClusterIP
    port: 9000
    # For NodePort and LoadBalancer. Policies with aws:SourceIp need Local. Empty for that of Kubernetes, Cluster.
    externalTrafficPolicy: ""
    annotations: {}
  resources:
    requests: {cpu: 50m, memory: 256Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}
  extraArgs: []

# Users, keys and buckets, which a Job applies at each installation and upgrade.
access:
  # The text of an access file: --set-file access.file=access.toml
  file: ""
  # A Secret of yours. Its entries lie beside that file, for secret-file and policy-file.
  secret: ""
  # A Secret of yours whose entries are variables, for secret-env.
  envSecret: ""

# The web UI, at port 7080 of the Service RELEASE-ui. Users log in with their tokens.
ui:
  enabled: false
  # The address of your Ingress, such as https://gfs.example.com. Empty for kubectl port-forward.
  url: ""
  # The addresses or ranges of your Ingress's pods, so that the log names the real clients.
  proxies: []
  resources:
    requests: {cpu: 10m, memory: 128Mi}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  podAnnotations: {}
  podLabels: {}

# The CSI driver and the mounter, two privileged pods on each node.
volumes:
  enabled: true
  # Empty for RELEASE.NAMESPACE.gfs. Kubernetes volumes name their driver, so don't change it later.
  driverName: ""
  kubeletDirectory: /var/lib/kubelet
  # For the unsaved writes of each Kubernetes volume on a node, and for reading ahead.
  mountMemory: 256MiB
  # After a mount has crashed, evict the pods that can't use its successor.
  evictBrokenPods: false
  driverResources:
    requests: {cpu: 10m, memory: 32Mi}
  # For all mounts of a node together.
  mounterRequests: {cpu: 100m, memory: 256Mi}
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{operator: Exists}]
  affinity: {}
  priorityClassName: system-node-critical
  podLabels: {}

controller:
  resources:
    requests: {cpu: 10m, memory: 64Mi}
