# docs/reference/chart-values.md explains each value.

image:
  repository: gfs
  # Empty for the release of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

clusterDomain: cluster.local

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
  priorityClassName: ""
  podAnnotations: {}
  extraArgs: []

chunkserver:
  count: 3
  disk:
    size: 100Gi
    # Empty for the default class. Prefer local disks: gfs replicates by itself.
    storageClass: ""
  # With false, several may share a node, and fail together.
  onePerNode: true
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  extraArgs: []

gateway:
  # 0 for no S3.
  count: 2
  # The directory whose subdirectories are the buckets.
  root: /buckets
  # Buckets that are made if they are missing.
  buckets: []
  service:
    type: ClusterIP
    port: 9000
    annotations: {}
  resources:
    requests: {cpu: 50m, memory: 256Mi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}
  extraArgs: []

controller:
  resources:
    requests: {cpu: 10m, memory: 64Mi}
