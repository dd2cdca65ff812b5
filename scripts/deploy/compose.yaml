# Three nodes on one machine. It needs Docker Engine 26 or newer, for `subpath`.
#
#   docker compose -f scripts/deploy/compose.yaml up --wait
#   docker compose -f scripts/deploy/compose.yaml run --rm dynamo cluster health
#
# DYNAMO_HTTP_TOKEN gives HTTP and Redis clients a token of your choice. DYNAMO_IMAGE names another image.
name: dynamo

x-container: &container
  image: ${DYNAMO_IMAGE:-localhost/dynamo}
  # The service `init` pulls or builds the image for all.
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *container
  command: [run, --config, /etc/dynamo/dynamo.toml]
  environment:
    DYNAMO_HTTP_TOKEN:
    DYNAMO_NODES_PER_MACHINE: "3"
    DYNAMO_RUN_MARKER: /var/lib/dynamo
  depends_on:
    init: {condition: service_completed_successfully}
  restart: unless-stopped
  # Requests get `timing.shutdown_grace` (5 s) to end, then the database closes.
  stop_grace_period: 60s

x-own-files: &own-files
  type: volume
  source: cluster
  target: /etc/dynamo
  read_only: true

services:
  # Only this service sees the authority's key. A second run changes nothing.
  init:
    <<: *container
    pull_policy: missing
    build: {context: ../.., dockerfile: scripts/deploy/Dockerfile}
    command:
      - init
      - --dir=/var/lib/dynamo/cluster
      - --node=node-1=node-1
      - --node=node-2=node-2
      - --node=node-3=node-3
      - --keep-existing
    network_mode: none
    healthcheck: {disable: true}
    volumes: ["cluster:/var/lib/dynamo"]

  # Compose creates the containers before `init` has made their folders. With `nocopy`, Docker looks
  # for a folder only when its container starts.
  node-1:
    <<: *node
    ports: ["127.0.0.1:8101:8100", "127.0.0.1:6381:6379"]
    volumes:
      - {<<: *own-files, volume: {subpath: cluster/node-1, nocopy: true}}
      - data-1:/var/lib/dynamo

  node-2:
    <<: *node
    ports: ["127.0.0.1:8102:8100", "127.0.0.1:6382:6379"]
    volumes:
      - {<<: *own-files, volume: {subpath: cluster/node-2, nocopy: true}}
      - data-2:/var/lib/dynamo

  node-3:
    <<: *node
    ports: ["127.0.0.1:8103:8100", "127.0.0.1:6383:6379"]
    volumes:
      - {<<: *own-files, volume: {subpath: cluster/node-3, nocopy: true}}
      - data-3:/var/lib/dynamo

  # The command line, with the operator's certificate. The profile keeps `up` from starting it.
  dynamo:
    <<: *container
    profiles: [command]
    entrypoint: [dynamo]
    command: [cluster]
    healthcheck: {disable: true}
    # `dynamo import` keeps a copy of piped input here.
    tmpfs: [/tmp]
    volumes:
      - {<<: *own-files, volume: {subpath: cluster/client, nocopy: true}}

volumes:
  cluster:
  data-1:
  data-2:
  data-3:
