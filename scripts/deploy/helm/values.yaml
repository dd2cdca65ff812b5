# The image of scripts/deploy/Dockerfile in your registry, with its tag. Required, of release 0.1.4 or later.
image: ""
# Always, IfNotPresent or Never. If empty, Kubernetes chooses by the tag.
imagePullPolicy: ""
imagePullSecrets: []

# The number of the user and the group of all containers. With `any`, the platform must assign them and an
# fsGroup, as OpenShift does.
user: 65532

# The number of pods. It changes no membership: a new pod needs `dynamo cluster commit --join`, and a
# pod must have left the cluster before this number drops. For one pod, give secrets.sh `--replication 1`.
replicas: 3

# Settings of all nodes, by the keys of docs/operate/configuration.md, such as `storage.cache_bytes: 1GiB`.
# On the command line, escape the dot: --set 'settings.storage\.cache_bytes=1GiB'.
settings: {}

# Serves HTTP and Redis clients only over TLS, with the certificates that `dynamo-node init` made.
https: false

# The volume of each pod. Kubernetes does not let an upgrade change these. To enlarge a volume, edit its claim.
storage:
  size: 10Gi
  # If empty, the cluster's default class.
  className: ""

# docs/operate/deploy.md has the reason for the memory. Nodes with `sizing = "auto"` size their caches and threads
# by these limits. Without a memory limit, they size them for the whole machine.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 2Gi}

# Whether each pod needs a machine of its own. Without that, one machine may hold all copies of an object.
distinctMachines: true
# Whether the pods spread evenly over the platform's zones. With more pods than zones, also tell the cluster where
# each runs: `dynamo cluster commit --zone POD=ZONE`.
spreadOverZones: false
nodeSelector: {}
tolerations: []
podAnnotations: {}

# Further variables and volumes of the nodes, in the form of Kubernetes.
env: []
volumes: []
volumeMounts: []

# The pod of dynamo-in-pod.sh gets the same access to S3, even without a schedule.
backup:
  # A schedule in the form of cron, such as "0 3 * * *". If empty, there are no backups.
  schedule: ""
  # s3://BUCKET/PATH. Each backup goes to a folder below it, named after its Job.
  destination: ""
  # Adds numbered backups to the destination instead, with only the keys that have changed. Buckets need a feed for that.
  incremental: false
  # With `incremental`: the time between two full backups. If empty, it is 7d.
  fullEvery: ""
  # With `incremental`: removes chains whose newest backup is older, such as 30d or 6months. If empty, all backups stay.
  keep: ""
  # With `incremental`: fails instead of starting a new series. Set it after the first backup.
  requireSeries: false
  # A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, and any other variable of docs/operate/backup.md.
  secret: ""
  # Or a service account to which your platform gives a role.
  serviceAccountName: ""
  # The authority of the S3 server as PEM, if it is no public one: --set-file backup.authority=FILE.
  authority: ""
  env: []
  volumes: []
  volumeMounts: []
  # A Job fails after this time, even if its pod never starts. Until then, it keeps later backups from starting.
  deadlineSeconds: 72000

# Objects for the Prometheus Operator.
prometheus:
  # A Secret whose key `token` holds a token with the permission `monitor`. If empty, there is no PodMonitor.
  tokenSecret: ""
  # The alert rules: --set-file prometheus.rules=docs/monitoring/alerts.yml. If empty, there is no PrometheusRule.
  rules: ""
  # With a schedule, a further rule alerts if no backup has succeeded for this time. It needs kube-state-metrics.
  backupAgeSeconds: 93600
  # The labels by which your Prometheus selects both objects.
  labels: {}

# A ConfigMap for Grafana's dashboard sidecar.
grafana:
  # The dashboard: --set-file grafana.dashboard=docs/monitoring/dashboard.json. If empty, there is no ConfigMap.
  dashboard: ""
  # The labels by which your sidecar selects ConfigMaps. If empty, the label is `grafana_dashboard: "1"`.
  labels: {}
