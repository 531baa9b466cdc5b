# See docs/operations/kubernetes.md.

image:
  # Built from deploy/docker/Dockerfile.
  repository: janus
  # Defaults to the chart's appVersion.
  tag: ""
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

# Whether two servers of one role may share a node: preferred (if there is no other) or required (never).
antiAffinity: preferred

racks:
  # Spreads the servers across zones, and sets broker.rack to the node's zone. Needs Kubernetes 1.35.
  enabled: false

security:
  # TLS, SCRAM and ACLs, with the super user admin. Fixed after the installation.
  enabled: false
  # A Secret with tls-combined.pem and ca.crt, as cert-manager writes it. By default the chart runs a CA.
  tlsSecret: ""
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
