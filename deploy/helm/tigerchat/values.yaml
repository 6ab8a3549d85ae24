# See docs/operating/kubernetes.md. The release's notes have the `tigerchat init` command that matches these values.

image:
  repository: tigerchat
  # By default the chart's appVersion.
  tag: ""
  pullSecrets: []

# The pods with replicas, each on a host of its own. More than 7 need shards.
nodes: 3
# The shards of a new cluster. With 0 it has one shard and no directory.
shards: 0
# Values of the label topology.kubernetes.io/zone. The nodes run only there, and are spread evenly.
zones: []

storage:
  size: 20Gi
  # By default the cluster's default class.
  className: ""
  # For each zone, a class whose volumes are in that zone. The nodes then take the zones in turn.
  classByZone: {}

# Of each node. Its replicas get 80 % of the memory limit, and a standard one needs about 450 MiB.
resources:
  requests: { cpu: "1", memory: 2Gi }
  limits: { memory: 2Gi }

edges:
  replicas: 2
  # The limit on connections follows the memory limit.
  resources:
    requests: { cpu: "1", memory: 1Gi }
    limits: { memory: 1Gi }
  # How long a stopping edge still accepts clients, so that load balancers drop it first.
  preStopSeconds: 10

# Settings for all nodes and edges, such as `log.level: debug`. See docs/reference/configuration.md.
settings: {}
# Further variables for them, such as https_proxy, in the form of a container's `env`.
env: []
# Existing service accounts whose roles give access to a store: for the attachments of nodes and edges, and for backups.
serviceAccounts: { nodes: "", operator: "" }
# Further keys of each node's Secret, such as webhook.secret. Edges get all keys of theirs.
extraFiles: []
nodeSelector: {}
tolerations: []

tls:
  # A Secret of the type kubernetes.io/tls for the edges. By default they use the certificate in their own Secret.
  secretName: ""

service:
  # By default LoadBalancer, or ClusterIP with an ingress.
  type: ""
  port: 443
  annotations: {}
  # Also serve HTTP/3. The load balancer must support TCP and UDP on one port.
  http3: false

ingress:
  enabled: false
  host: chat.example.com
  className: ""
  annotations: {}
  # The networks of the controller's pods. They may omit TLS, and their X-Forwarded-For is believed: narrow this list.
  trustedProxies: [10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.168.0.0/16, "fc00::/7"]

serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}

# Relays for global rooms. See docs/operating/relay.md.
relay:
  # For each tenant, a Secret with the files of `tigerchat-relay init`. Its Deployment gets the same name.
  secrets: []
  replicas: 2
  resources:
    requests: { cpu: 100m, memory: 64Mi }
    limits: { memory: 256Mi }

# Matrix bridges. See docs/operating/matrix.md.
matrix:
  # For each bridge, a Secret with the files of `tigerchat-matrix init`. Its StatefulSet and its Service get the same name.
  secrets: []
  storageSize: 10Gi
  resources:
    requests: { cpu: 100m, memory: 64Mi }
    limits: { memory: 512Mi }

# The search service. See docs/operating/search.md.
search:
  # A Secret with the files of `tigerchat-search init`. Its StatefulSet and its Service get the same name, and the edges forward searches to it.
  secret: ""
  storageSize: 10Gi
  resources:
    requests: { cpu: 250m, memory: 256Mi }
    limits: { memory: 2Gi }

# A pod for `tigerctl`, with the operator's keys, a shell and tar.
operator:
  enabled: false
  # An image with a static /bin/busybox.
  toolsImage: docker.io/library/busybox:1.37-musl
  # For the operator's folder and fetched backups.
  storageSize: 20Gi
  resources:
    requests: { cpu: 10m, memory: 64Mi }
    limits: { memory: 2Gi }
