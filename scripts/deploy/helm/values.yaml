# The image of scripts/deploy/Dockerfile in your registry, with its tag. Required.
image: ""
imagePullSecrets: []

# The number of pods. It changes no membership: a new pod needs `dynamo cluster commit --join`, and a
# pod must have left the cluster before this number drops.
replicas: 3

# Settings of all nodes, by the keys of docs/operate/configuration.md, such as `storage.cache_bytes: 1GiB`.
settings: {}

# Serves HTTP and Redis clients only over TLS, with the certificates that `dynamo-node init` made.
https: false

# The volume of each pod. Kubernetes does not let an upgrade change these.
storage:
  size: 10Gi
  # If empty, the cluster's default class.
  className: ""

# docs/operate/deploy.md has the reason for the memory.
resources:
  requests: {cpu: "1", memory: 2Gi}
  limits: {memory: 2Gi}

# Whether each pod needs a machine of its own. Without that, one machine may hold all copies of an object.
distinctMachines: true
nodeSelector: {}
tolerations: []
podAnnotations: {}

backup:
  # A schedule in the form of cron, such as "0 3 * * *". If empty, there are no backups.
  schedule: ""
  # s3://BUCKET/PATH. Each backup goes to a folder below it, named after its Job.
  destination: ""
  # A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, and any other variable of docs/operate/backup.md.
  secret: ""
