# The guide is docs/guides/kubernetes.md.

# The name of the StatefulSet and the Service, and the start of all other names. Defaults to one made from the release.
fullnameOverride: ""

# Values that a parent chart shares with its subcharts. If this chart is installed alone, other keys are errors.
#   storageClass, defaultStorageClass: apply in this order if `storage.className` is empty
#   imagePullSecrets: added to `image.pullSecrets`
#   imageRegistry: replaces the registry in `image.repository`
global: {}

image:
  # Required: the repository that has the image, such as registry.example/headwater.
  repository: ""
  # Defaults to the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets, as text or as `{name: …}`.
  pullSecrets: []

# The number of nodes: 1, or at least 3. Three survive the loss of one. Drain nodes before you lower it.
replicas: 3

# Broker settings by their Kafka names, such as `log.retention.hours: 24`. A change restarts the nodes one by one.
config: {}

# Topics to create if they do not exist. Existing topics are not changed. A change restarts the nodes one by one.
#   - {name: orders, partitions: 6, replicas: 3, config: {retention.ms: 86400000}}
topics: []

# One volume for each node. Kubernetes does not let you change these later. `helm uninstall` keeps the volumes.
storage:
  size: 10Gi
  # Empty for the default class, or "-" for volumes without a class.
  className: ""

# A node sizes its buffers from the memory limit.
resources:
  requests: {cpu: 500m, memory: 2Gi}
  limits: {memory: 2Gi}

# One Secret turns on TLS, the other passwords and ACLs. Without the second, every pod that reaches a node has full access.
security:
  # Has tls.crt, tls.key and ca.crt. If it also has tls-combined.pem, nodes load a renewed certificate without a restart.
  tlsSecret: ""
  # The subject of that certificate. Every certificate of the CA with this subject has full access.
  nodeSubject: CN=headwater-node
  # Has a key for each user, with the password as its value; one must be `admin`. Only a new cluster creates them.
  # Without TLS, the key `headwater-node` must have the password with which the nodes log in to each other.
  usersSecret: ""

# Access from outside Kubernetes, with one Service for each node.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The name at which clients reach a node, such as `events-{index}.example.com`. For NodePort, it defaults to the IP
  # address of the pod's machine.
  host: ""
  # For LoadBalancer.
  port: 9094
  sourceRanges: []
  # For NodePort: node 0 gets this port, node 1 the next, and so on.
  firstNodePort: 31090
  # For each Service. `{index}` is replaced here too.
  annotations: {}
  # Allows access from outside without TLS or without passwords.
  allowInsecure: false

# Further host names for the console and the REST API, such as that of your Ingress.
httpHosts: []

# A PodMonitor for the Prometheus Operator.
metrics:
  enabled: false
  interval: 15s
  labels: {}
  # With `security.usersSecret`: a Secret with the keys `username` and `password`.
  loginSecret: ""

# A Deployment that runs `headwater backup --follow`.
backup:
  enabled: false
  # A URL with s3://, gs://, az:// or abfss://, or a directory below /backup.
  location: ""
  # An existing PersistentVolumeClaim to mount at /backup.
  claim: ""
  # A Secret with environment variables, such as AWS_ACCESS_KEY_ID.
  envSecret: ""
  # An existing service account, for access to the bucket without keys.
  serviceAccountName: ""
  # With `security.usersSecret`: a user in that Secret.
  user: admin
  # More arguments, such as [--retention, 30d].
  args: []
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}

# How strictly the nodes are spread. With DoNotSchedule, a pod waits instead of making the spread uneven.
spread:
  zones: ScheduleAnyway
  machines: DoNotSchedule

# More environment variables for the nodes, in the form of a container's `env`.
env: []
# More volumes for the nodes, in the form of a pod's `volumes` and a container's `volumeMounts`.
extraVolumes: []
extraVolumeMounts: []
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
clusterDomain: cluster.local

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
