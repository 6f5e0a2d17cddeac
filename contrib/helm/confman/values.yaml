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

# Holds the data and the scheduled backups, of which a member deletes the oldest if space is short.
persistence:
  size: 10Gi
  storageClass: ""  # The default is the cluster's default class.

# More server parameters, by name and without dashes in front (docs/reference/parameters.md).
settings:
  auto-compaction-retention: 7d
  audit-log: /dev/stdout
  # backup-url: s3://BUCKET/PREFIX
  # These three default to a share of the node's memory, whatever the pod may use. Raise
  # them together with resources.
  store-bytes-max: 1GiB
  answer-bytes-max: 256MiB
  queue-bytes-max: 128MiB

# Further APIs, each with a port in the Service. Those of Vault and Consul use TLS.
vault:
  enabled: false  # Port 8200.
  # For Vault's Kubernetes login: mounts the pods' token, and binds their ServiceAccount to the
  # ClusterRole system:auth-delegator.
  kubernetesLogin: false
consul:
  enabled: false  # Port 8500.
dns:
  enabled: false  # Port 53. Queries run as the confman service account "dns"; create it.

# For clients outside Kubernetes, also add the name that they use to the certificate.
service:
  type: ""  # ClusterIP (the default), NodePort or LoadBalancer.
  annotations: {}
  loadBalancerSourceRanges: []

# The members' environment, in the forms of a container's env and envFrom.
env: []
envFrom: []

# Copies the ready endpoints of labelled Services into the registry (docs/services/discovery.md).
# If confman runs outside Kubernetes, set `endpoint`, put its ca.crt into the Secret NAME-tls, and
# apply only `helm template --show-only templates/sync.yaml`.
sync:
  enabled: false
  name: ""  # Required. It must differ from that of every other sync to the same confman cluster.
  selector: confman/sync=true
  fromNamespace: ""  # The default is all namespaces.
  serviceName: ""  # The default is {service}-{namespace}, or {service} with fromNamespace.
  ns: ""  # The namespace in the registry.
  # A Secret whose entry "token" is a key of a confman service account. The default is NAME-sync.
  tokenSecretName: ""
  # A Secret with ca.crt; with tls.clientCertificates, also with a client's tls.crt and tls.key.
  # The default is the members' Secret, of which only ca.crt is mounted.
  tlsSecretName: ""
  endpoint: ""  # The default is this release's Service.
  resources:
    requests:
      cpu: 10m
      memory: 64Mi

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
podLabels: {}  # A workload identity on AKS needs azure.workload.identity/use: "true".
# The chart creates a ServiceAccount for the members if it has annotations, such as a workload
# identity for backups or a KMS seal, or if vault.kubernetesLogin is set. For a KMS seal, name the
# key in settings, and run `confman seal migrate kms --recovery-key`.
serviceAccount:
  annotations: {}
# An existing ServiceAccount to use instead.
serviceAccountName: ""
# Each replaces the whole default, which runs as the user 65532 and meets the "restricted" standard.
# On OpenShift, use podSecurityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
podSecurityContext: {}
securityContext: {}
priorityClassName: ""
# For example, another volume for backups, which you then name as backup-dir in settings.
extraVolumes: []
extraVolumeMounts: []
