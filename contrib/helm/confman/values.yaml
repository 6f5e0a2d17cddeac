# See docs/operate/containers.md.
image:
  # Required. Build the image from the Containerfile, and push it to your own registry.
  repository: ""
  tag: ""  # The default is the chart's appVersion.
  pullPolicy: IfNotPresent
  pullSecrets: []  # Names of Secrets.

# 3, 5 or 7. New members join by themselves.
replicas: 3
# Set this to lower replicas, after you have removed the surplus members with `confman member remove`.
membersRemoved: false

tls:
  # A Secret with tls.crt, tls.key and ca.crt. The default is NAME-tls.
  secretName: ""
  # Also require a certificate of that CA from every client.
  clientCertificates: false

credentials:
  # A Secret with seal.key and root-password. The default is NAME-credentials.
  secretName: ""

persistence:
  size: 10Gi
  storageClass: ""  # The default is the cluster's default class.

# More server parameters, by name and without dashes in front (docs/reference/parameters.md).
settings:
  auto-compaction-retention: 7d
  # These three default to a share of the node's memory, whatever the pod may use.
  store-bytes-max: 1GiB
  answer-bytes-max: 256MiB
  queue-bytes-max: 128MiB

resources:
  requests:
    cpu: 250m
    memory: 2Gi

clusterDomain: cluster.local
# Run at most one member on a node. Turn this off only for tests.
oneMemberPerNode: true
nodeSelector: {}
tolerations: []
podAnnotations: {}
podLabels: {}
# An existing ServiceAccount, such as one with a workload identity for a KMS seal.
serviceAccountName: ""
priorityClassName: ""
# For example, a volume for backup-dir.
extraVolumes: []
extraVolumeMounts: []
