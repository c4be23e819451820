image:
  # Required, such as registry.example/millrace.
  repository: ""
  # By default, the version of the chart. Quote a tag that looks like a number.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Nodes. An upgrade that lowers the number first moves the replicas off the last pods.
replicas: 3
# Stops every pod, and keeps the nodes and their data.
stopped: false
# The pods that bootstrap the cluster and form its metadata quorum: 3 or 5. Only the installation decides this.
voters: 3
# For each pod. Each CPU runs a shard, and the broker takes 75 % of the memory.
cpus: 4
memory: 8Gi

storage:
  # Of each volume.
  size: 500Gi
  # By default, the default StorageClass.
  className: ""
  # Volumes for each pod (JBOD), at most `cpus`.
  disks: 1

# Broker settings by their Kafka names, such as `log.retention.hours: 72`. min.insync.replicas is 2 unless it is set here.
settings: {}

# Gives each node the zone of its machine as broker.rack, and spreads the pods evenly over the zones.
racks:
  enabled: false

# With TLS or SASL, clients connect to port 9093 instead of 9092.
tls:
  # A Secret with tls.crt, tls.key and ca.crt, as cert-manager creates it for a private CA.
  secretName: ""
sasl:
  # A Secret with the username and password of the first superuser.
  secretName: ""
# Keeps port 9092 open beside 9093, without authentication, while clients move.
keepPlaintext: false
# Allows an upgrade to change TLS or SASL on a port that is in use. Its clients fail until they follow.
allowProtocolChange: false

# Mutual TLS between the nodes. With TLS or SASL for clients, the chart issues a certificate unless one of these is set.
peerTls:
  # A Secret with identity.pem, from `millrace cluster authority`. `helm template` and Argo CD cannot issue one.
  secretName: ""
  # Accepts unauthenticated connections to port 9191: behind a NetworkPolicy, or while a running cluster gets or loses secretName.
  allowPlaintext: false

# Access from outside Kubernetes, through a Service for each pod, with the TLS and SASL of port 9093.
external:
  # NodePort or LoadBalancer.
  type: ""
  # Pods advertise POD.DOMAIN. Required for LoadBalancer; without it, NodePort advertises the address of the pod's machine.
  domain: ""
  # The node port of the first pod. The others follow.
  firstNodePort: 31090
  annotations: {}
  loadBalancerSourceRanges: []
  # Allows external access without SASL.
  allowAnonymous: false

tiering:
  # s3://BUCKET[/PREFIX] or gs://BUCKET[/PREFIX].
  url: ""
  endpoint: ""
  region: ""
  # A Secret whose key `credentials` has an AWS credentials file or a Google service account key.
  secretName: ""
  # Uses the cloud identity of the service account instead: see serviceAccount.annotations.
  instanceCredentials: false

# On port 8081 of the Service NAME-http.
schemaRegistry:
  enabled: false
# Records over HTTP and OTLP, on port 8082 of the Service NAME-http.
http:
  enabled: false

# For the Prometheus Operator.
monitoring:
  # Creates a PodMonitor.
  enabled: false
  # Also creates a PrometheusRule. The rules cover every Millrace cluster that a Prometheus scrapes, so one release needs them.
  alerts: true
  # Labels by which your Prometheus selects both, such as `release: kube-prometheus-stack`.
  labels: {}
  # A Secret with the username and password of a SASL user. Required with SASL.
  secretName: ""

# How long a deleted pod keeps serving while the cluster cannot do without it.
stopTimeoutSeconds: 604800

# Set to false only to try the chart on fewer machines than pods: one machine can then hold every replica.
separateMachines: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
podSecurityContext:
  runAsNonRoot: true
  # Makes the volumes writable for the image's user. On OpenShift, set it to null.
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
serviceAccount:
  annotations: {}
# "[::]" for IPv6.
listenAddress: 0.0.0.0

# More flags of `millrace serve`, and what they need.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
