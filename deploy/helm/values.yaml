# docs/cluster/kubernetes.md explains the chart.
image:
  # Build it from deploy/Dockerfile, and push it to a registry of yours.
  repository: ""
  # By default the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# With both of these, controllers keep nothing on disk, and there may be several.
catalog: ""      # s3://bucket/prefix or etcd://host:port/prefix
log: ""          # kafka://host:port/prefix
# Where leaves keep checkpoints.
checkpoints: ""  # s3://bucket/prefix

auth:
  mode: required  # or "off", in quotes
  # A Secret with the keys node-secret and metrics-token. By default the chart makes one.
  secretName: ""

tls:
  # Turns TLS on: a Secret with the keys tls.crt, tls.key and ca.crt.
  secretName: ""
  # A name in that certificate, by which nodes know each other.
  peerName: alder-node

# For all pods, as Kubernetes takes them: credentials, logins for Kafka, files to read.
serviceAccountName: ""
env: []
envFrom: []
volumes: []
volumeMounts: []
podAnnotations: {}

logFormat: json
terminationGracePeriodSeconds: 120
# DoNotSchedule insists on even zones, and on nodes that have a zone.
zoneSpread: ScheduleAnyway

# `settings` is TOML: the table [settings] of the node's file, see docs/settings.md.
controller:
  pods: 1
  settings: |
    replicas_default = 2
  startupSeconds: 600
  storage: {size: 100Gi, className: ""}
  resources:
    requests: {cpu: 500m, memory: 1Gi}
  nodeSelector: {}
  tolerations: []

leaf:
  pods: 3
  settings: ""
  # A leaf that has not caught up by then is started again, and goes on from where it is.
  startupSeconds: 21600
  storage: {size: 100Gi, className: ""}
  resources:
    requests: {cpu: "2", memory: 4Gi}
  nodeSelector: {}
  tolerations: []

tailer:
  pods: 2
  settings: ""
  startupSeconds: 300
  resources:
    requests: {cpu: "1", memory: 1Gi}
  nodeSelector: {}
  tolerations: []

aggregator:
  pods: 2
  # The gateways beside gRPC. Add `http: 7780` for HTTP and the web page.
  ports: {pg: 5433}
  settings: ""
  startupSeconds: 300
  resources:
    requests: {cpu: "1", memory: 2Gi}
  nodeSelector: {}
  tolerations: []
