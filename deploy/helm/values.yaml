# docs/operate/kubernetes.md explains the chart.
image:
  # Build the image from deploy/Dockerfile, and push it to your own registry.
  repository: ""
  # Defaults to the chart's appVersion. A role's imageTag overrides it, to upgrade one role at a time.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# If both are set, controllers keep nothing on disk, and you can run several of them.
catalog: ""      # s3://bucket/prefix or etcd://host:port/prefix
log: ""          # kafka://host:port/prefix
# Where leaves keep checkpoints.
checkpoints: ""  # s3://bucket/prefix
# In place of `checkpoints`: where leaves keep checkpoints and old segments.
storage: ""  # s3://bucket/prefix

auth:
  mode: required  # or "off", in quotes
  # A Secret with the keys node-secret and metrics-token. By default the chart creates one.
  secretName: ""

tls:
  # To turn TLS on, name a Secret with the keys tls.crt, tls.key and ca.crt.
  secretName: ""
  # A name in that certificate, which nodes use to verify each other.
  peerName: alder-node

# Added to all pods, in Kubernetes' own syntax. Use them for credentials, Kafka logins and source files.
serviceAccountName: ""
env: []
envFrom: []
volumes: []
volumeMounts: []
podAnnotations: {}

logFormat: json
terminationGracePeriodSeconds: 120
# DoNotSchedule requires an even spread over zones, and Kubernetes nodes that have a zone.
zoneSpread: ScheduleAnyway

# `settings` is TOML: the table [settings] of the node's configuration file. See docs/reference/settings.md.
# The limits of a leaf or an aggregator default to its requests. It sizes its threads by the CPU
# limit, and takes 80 % of the memory limit as its memory budget.
controller:
  pods: 1
  imageTag: ""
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
  imageTag: ""
  settings: ""
  # A leaf that has not caught up by then is restarted, and resumes from its position.
  startupSeconds: 21600
  # With OrderedReady, one unready leaf holds back all updates, but also the start of all later leaves.
  podManagementPolicy: Parallel
  # Allows an upgrade that restarts the leaves although some of them are not ready.
  restartWhileUnready: false
  storage: {size: 100Gi, className: ""}
  resources:
    requests: {cpu: "2", memory: 4Gi}
  nodeSelector: {}
  tolerations: []

tailer:
  pods: 2
  imageTag: ""
  settings: ""
  startupSeconds: 300
  resources:
    requests: {cpu: "1", memory: 1Gi}
  nodeSelector: {}
  tolerations: []

aggregator:
  pods: 2
  imageTag: ""
  # Ports in addition to gRPC. Add `http: 7780` for the HTTP API and the web console.
  ports: {pg: 5433}
  settings: ""
  startupSeconds: 300
  resources:
    requests: {cpu: "1", memory: 2Gi}
  nodeSelector: {}
  tolerations: []
