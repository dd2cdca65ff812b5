#!/usr/bin/env bash
# Prints the two Secrets that the Helm chart needs, and first makes the files that DIRECTORY lacks:
#
#   scripts/deploy/secrets.sh default dynamo ~/cluster 3 | kubectl apply --server-side -f -
#
# RELEASE-nodes holds the files of all pods, and RELEASE-client those of the operator. The authority's
# key stays in DIRECTORY. Further options go to `dynamo-node init`, if DIRECTORY has no cluster yet.
set -euo pipefail

if (($# < 4)) || [[ ! $4 =~ ^[1-9][0-9]*$ ]]; then
    echo "usage: $0 NAMESPACE RELEASE DIRECTORY NUMBER_OF_NODES [OPTION_OF_INIT]..." >&2
    exit 2
fi
namespace=$1 release=$2 directory=$3 count=$4
shift 4

pods=()
for ((ordinal = 0; ordinal < count; ordinal++)); do
    pods+=("$release-$ordinal")
done
domain=$release-nodes.$namespace.svc

# The programs' advice is for machines with systemd, so only their errors are shown.
if [[ ! -e $directory/genesis.toml ]]; then
    nodes=()
    for pod in "${pods[@]}"; do
        nodes+=("--node=$pod=$pod.$domain")
    done
    dynamo-node init --dir "$directory" "${nodes[@]}" "$@" >/dev/null
    echo "made a cluster in $directory; keep it secret, and back it up" >&2
elif ! grep --quiet --fixed-strings "\"$release-0.$domain:" "$directory/genesis.toml"; then
    echo "cannot use $directory: its cluster has no node at $release-0.$domain;" \
        'check the namespace and the release, or name a new directory' >&2
    exit 1
fi

files=()
for pod in "${pods[@]}"; do
    if [[ ! -e $directory/$pod ]]; then
        dynamo-node add-node --dir "$directory" "--node=$pod=$pod.$domain" >/dev/null
        echo "made $pod; once its pod runs, let it join with \`dynamo cluster commit --join $pod\`" >&2
    fi
    for file in "$directory/$pod"/{dynamo.toml,genesis.toml,http-token,identity/*}; do
        files+=("--from-file=$pod.${file##*/}=$file")
    done
done

secret() {
    kubectl create secret generic --namespace="$namespace" --dry-run=client --output=yaml "$@"
}
of_nodes=$(secret "$release-nodes" "${files[@]}")
of_client=$(secret "$release-client" --from-file="$directory/client/client.toml" \
    --from-file="$directory/client/identity")
printf '%s\n---\n%s\n' "$of_nodes" "$of_client"
