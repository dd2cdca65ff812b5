# Grows the single node of the volume `dynamo` to three nodes with three copies. Remove its container first.
#
#   export COMPOSE_FILE=scripts/deploy/compose.yaml:scripts/deploy/compose.grow.yaml
#   docker compose run --rm grow
#   docker compose run --rm dynamo cluster wait
#
# Later, `docker compose up --wait` starts the nodes. It needs Compose 2.24.4 or newer, for `!override`.
#
# DYNAMO_HTTP_TOKEN must be the single node's token. DYNAMO_VOLUME names another volume. A volume of release
# 0.1.3 must first reach format 5: DYNAMO_TIMING_RETURN_WINDOW=1s shortens that wait.
name: dynamo-grown

x-own-files: &own-files
  type: volume
  source: cluster
  target: /etc/dynamo
  read_only: true

services:
  init:
    command:
      - add-node
      - --dir=/var/lib/dynamo
      - --node=node-1=node-1
      - --node=node-2=node-2
      - --node=node-3=node-3
      - --keep-existing
    environment:
      DYNAMO_HTTP_TOKEN:

  # The first node keeps its volume, with the authority's key, and the ports that its clients use.
  node-1:
    command: [run, --config, /var/lib/dynamo/node-1/dynamo.toml]
    environment:
      DYNAMO_RUN_MARKER: ""
      DYNAMO_TIMING_RETURN_WINDOW:
    ports: !override ["8100:8100", "6379:6379"]
    volumes: !override ["cluster:/var/lib/dynamo"]

  node-2:
    volumes: !override
      - {<<: *own-files, volume: {subpath: node-2, nocopy: true}}
      - data-2:/var/lib/dynamo

  node-3:
    volumes: !override
      - {<<: *own-files, volume: {subpath: node-3, nocopy: true}}
      - data-3:/var/lib/dynamo

  dynamo:
    volumes: !override
      - {<<: *own-files, volume: {subpath: client, nocopy: true}}

  # Starts the nodes, and commits the change. The profile keeps a later `up` from repeating the commit.
  grow:
    image: ${DYNAMO_IMAGE:-localhost/dynamo}
    pull_policy: never
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    profiles: [command]
    entrypoint: [dynamo]
    command: [cluster, commit, --yes, --join=node-2, --join=node-3, --replication=3]
    healthcheck: {disable: true}
    depends_on:
      node-1: {condition: service_healthy}
      node-2: {condition: service_healthy}
      node-3: {condition: service_healthy}
    volumes:
      - {<<: *own-files, volume: {subpath: client, nocopy: true}}

volumes:
  cluster:
    external: true
    name: ${DYNAMO_VOLUME:-dynamo}
