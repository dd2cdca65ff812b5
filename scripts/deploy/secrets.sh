#!/usr/bin/env bash
# Prints the two Secrets that the Helm chart needs, and first makes the files that DIRECTORY lacks:
#
#   scripts/deploy/secrets.sh default dynamo ~/cluster 3 | kubectl apply --server-side -f -
#
# RELEASE-nodes holds the files of all pods, and RELEASE-client those of the operator. The authority's
# key stays in DIRECTORY. Further options go to `dynamo-node init`, if DIRECTORY has no cluster yet.
#
# Each pod gets the files of DIRECTORY/POD and of DIRECTORY/all-pods. The latter win, and the text of
# all-pods/tokens.toml is added to each dynamo.toml. To replace the operator's certificate, put that of another
# administrator, with its key, into DIRECTORY/client/identity.
set -euo pipefail

if (($# < 4)) || [[ ! $4 =~ ^[1-9][0-9]*$ ]]; then
    echo "usage: $0 NAMESPACE RELEASE DIRECTORY NUMBER_OF_NODES [OPTION_OF_INIT]..." >&2
    exit 2
fi
namespace=$1 release=$2 directory=${3%/} count=$4
shift 4

pods=()
for ((ordinal = 0; ordinal < count; ordinal++)); do
    pods+=("$release-$ordinal")
done
domain=$release-nodes.$namespace.svc

# Adds the names by which clients reach the Service to the certificate for HTTPS.
name_service() {
    local service=$release.$namespace.svc
    dynamo-node renew --dir "$directory" --only "$1" --https-name "$release" --https-name "$release.$namespace" \
        --https-name "$service" --https-name "$service.cluster.local" >/dev/null
}

# The programs' advice is for machines with systemd, so only their errors are shown.
if [[ ! -e $directory/genesis.toml ]]; then
    nodes=()
    for pod in "${pods[@]}"; do
        nodes+=("--node=$pod=$pod.$domain")
    done
    dynamo-node init --dir "$directory" "${nodes[@]}" "$@" >/dev/null
    for pod in "${pods[@]}"; do
        name_service "$pod"
    done
    echo "made a cluster in $directory; keep it secret, and back it up" >&2
elif ! grep --quiet --fixed-strings "\"$release-0.$domain:" "$directory/genesis.toml"; then
    echo "cannot use $directory: its cluster has no node at $release-0.$domain;" \
        'check the namespace and the release, or name a new directory' >&2
    exit 1
fi

if [[ -e $directory/$release-$count ]]; then
    echo "cannot leave out $release-$count: its pod could not restart; name all nodes, or delete" \
        "$directory/$release-$count once that node has left the cluster" >&2
    exit 1
fi

staged=$(mktemp -d)
trap 'rm -r "$staged"' EXIT

# Copies the files of a folder for a pod. `dynamo-node unpack` turns their names back into paths.
stage() {
    local file name
    while IFS= read -r -d '' file; do
        name=${file#"$2"/}
        if [[ $name == *__* || $name =~ [^-._/[:alnum:]] ]]; then
            echo "cannot use $file: a name has letters, digits, \`.\`, \`-\` and single \`_\`; rename it" >&2
            exit 1
        elif [[ $name =~ ^identity/((https-)?(certificate|key)\.pem|ca\.pem|cluster-secret)$ ]]; then
            name=${name#identity/}
        fi
        cat "$file" >"$staged/$1.${name//\//__}"
    done < <(find -L "$2" -type f ! -name '.*' ! -name 'has-run*' -print0)
}

# This comes before any pod is staged, because a cluster's only first pod gets the new ones as seeds.
new_pods=() nodes=()
for pod in "${pods[@]}"; do
    if [[ ! -e $directory/$pod ]]; then
        new_pods+=("$pod") nodes+=("--node=$pod=$pod.$domain")
    fi
done
if ((${#new_pods[@]})); then
    dynamo-node add-node --dir "$directory" "${nodes[@]}" >/dev/null
    for pod in "${new_pods[@]}"; do
        name_service "$pod"
    done
    echo "made ${new_pods[*]}; once the pods run, use \`dynamo cluster commit ${new_pods[*]/#/--join }\`," \
        'with --replication to change the number of copies' >&2
fi

for pod in "${pods[@]}"; do
    stage "$pod" "$directory/$pod"
    if [[ -d $directory/all-pods ]]; then
        stage "$pod" "$directory/all-pods"
    fi
    if [[ -e $staged/$pod.tokens.toml ]]; then
        { echo; cat "$staged/$pod.tokens.toml"; } >>"$staged/$pod.dynamo.toml"
        rm "$staged/$pod.tokens.toml"
    fi
    token=$(<"$staged/$pod.http-token")
    own_token=$(<"$directory/client/http-token")
    if [[ $token != "$own_token" ]]; then
        echo "cannot use $directory: the http-token of $pod differs from client/http-token;" \
            'put the right one into both client/ and all-pods/' >&2
        exit 1
    fi
done

secret() {
    kubectl create secret generic --namespace="$namespace" --dry-run=client --output=yaml "$@"
}
of_nodes=$(secret "$release-nodes" --from-file="$staged")
of_client=$(secret "$release-client" --from-file="$directory/client/client.toml" \
    --from-file="$directory/client/identity")
printf '%s\n---\n%s\n' "$of_nodes" "$of_client"
