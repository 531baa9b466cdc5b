# See docs/operations/kubernetes.md.

image:
  # Built from deploy/docker/Dockerfile.
  repository: janus
  # Defaults to the chart's appVersion.
  tag: ""
  # sha256:..., which takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# raft or zookeeper. Changing it switches the running cluster.
mode: raft

clusterDomain: cluster.local

# A Secret of your own with the keys cluster-id and cluster-secret and, with security, admin-password and
# zookeeper-password. By default the chart generates them once. Required if you only render the chart.
existingSecret: ""

# server.properties for brokers and controllers. Each of them has its own `config` too.
config: {}

# Merged into every pod template. Each role, each mirror, the backups and the hooks have their own `podTemplate` too.
podTemplate: {}

# Omits the user and group 999, for platforms that assign their own, such as OpenShift.
platformAssignsUser: false

brokers:
  # Lowering it first moves all replicas away from the brokers that leave.
  replicas: 3
  config: {}
  # Fixed after the installation, for all roles. To grow a volume, edit its PersistentVolumeClaim.
  storage: { size: 100Gi, className: "" }
  resources:
    requests: { cpu: 500m, memory: 1Gi }
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podTemplate: {}

controllers:
  # Fixed after the installation.
  replicas: 3
  config: {}
  storage: { size: 5Gi, className: "" }
  resources:
    requests: { cpu: 100m, memory: 256Mi }
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podTemplate: {}

zookeeper:
  # Runs an ensemble in raft mode too, as the target of a switch.
  enabled: false
  # Your own ensemble instead of the chart's: HOST:PORT,.../CHROOT
  connect: ""
  image: zookeeper:3.9
  # Fixed after the installation.
  replicas: 3
  storage: { size: 5Gi, className: "" }
  resources:
    requests: { cpu: 100m, memory: 768Mi }
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  podTemplate: {}

# A copier for each mirror, by the mirror's name. This cluster is the target.
mirrors: {}
#  standby:
#    # A Secret with source.properties. All its keys appear as files in /etc/janus/source.
#    sourceSecret: primary
#    topics: orders|payments
#    # The rest is optional. The first five are flags of `janus mirror run`, like topics.
#    groups: .*
#    excludeTopics: ""
#    excludeGroups: ""
#    prefix: ""
#    rate: 50MB
#    resources:
#      requests: { cpu: 100m, memory: 256Mi }
#    nodeSelector: {}
#    tolerations: []
#    podAnnotations: {}
#    podTemplate: {}

backup:
  # Runs a CronJob for each broker. Turning it on or off restarts the brokers.
  enabled: false
  # The source of a volume that all nodes can write to, such as { persistentVolumeClaim: { claimName: NAME } }.
  volume: {}
  # The directory in that volume, which must exist. Empty means its root.
  directory: ""
  schedule: 0 0 * * *
  timeZone: Etc/UTC
  # A broker reports its backup as overdue after this time. Allow for the interval and the duration of a run.
  maxAgeHours: 36
  # The runs to keep of each broker.
  keep: 3
  # Bytes per second for each broker, such as 50MB. Empty means no limit.
  rate: ""
  resources:
    requests: { cpu: 100m, memory: 128Mi }
  podTemplate: {}

restore:
  # Fills the empty volumes of a new cluster from backup.volume and backup.directory. Suspends the CronJobs.
  enabled: false
  # The flags of `janus restore`. `before` is a time in quotes, and `without` lists IDs.
  before: ""
  without: []
  acceptDataLoss: false
  acceptExpiration: false

# The Jobs that run during an upgrade or a rollback.
hooks:
  podTemplate: {}

upgrade:
  # What `janus can-stop` must confirm before a pod is replaced: strict, allow-downtime or none.
  check: allow-downtime
  # Bytes per second for each broker, while brokers that leave are drained.
  drainThrottle: 50MB
  # A longer drain is cancelled. Keep it below Helm's --timeout, which is 5 minutes by default.
  drainTimeoutSeconds: 240

# Whether two servers of one role may share a node: preferred (if there is no other) or required (never).
antiAffinity: preferred

racks:
  # Spreads the servers across zones, and sets broker.rack to the node's zone. Needs Kubernetes 1.35.
  enabled: false

security:
  # TLS, SCRAM and ACLs, with the super user admin. Fixed after the installation. Without a value, a new cluster
  # has them, and an installed one stays as it is. Required if you only render the chart.
  enabled: null
  # A Secret with tls-combined.pem and ca.crt, as cert-manager writes it. By default the chart runs a CA.
  tlsSecret: ""
  # A cert-manager issuer that writes and renews tlsSecret: { name: NAME, kind: ClusterIssuer }
  issuerRef: {}
  # Change it to have the chart issue a new certificate. One is valid for a year.
  certificateSerial: 1

external:
  # A listener for clients outside Kubernetes, with a Service for each broker.
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # The host that clients dial. {id} stands for the broker's ID, and is required with LoadBalancer.
  host: ""
  # With NodePort, broker N has the port nodePortBase + N. A LoadBalancer has port 9095.
  nodePortBase: 31090
  # For each Service. {id} is replaced in the values.
  annotations: {}
  # With LoadBalancer, the CIDR ranges that may connect. Empty allows all.
  sourceRanges: []

podMonitor:
  # Needs the Prometheus Operator. If you only render the chart, a secured cluster also needs the key metrics-token in
  # existingSecret, with the output of `janus security metrics-token`.
  enabled: false
  # The labels by which your Prometheus selects PodMonitors.
  labels: {}
  # Set this if Prometheus loads deploy/prometheus/kafka-exporter.yml. It renames three offset
  # metrics for those rules, so without them, the alert and the panel on consumer lag get no data.
  kafkaExporterRules: false

networkPolicy:
  # Closes the replication, controller and ZooKeeper ports to all but this release's pods.
  enabled: false
  # NetworkPolicy peers that may reach the client port, and the metrics port. Empty allows all.
  clients: []
  monitoring: []
