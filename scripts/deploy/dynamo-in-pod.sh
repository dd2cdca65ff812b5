#!/usr/bin/env bash
# Runs `dynamo` with the operator's certificate and the keys for backups in a pod, which it then deletes:
#
#   scripts/deploy/dynamo-in-pod.sh default dynamo cluster health
#
# Like ssh, it passes on all its input. So give it `</dev/null` in a loop that reads lines, and `--yes` beside a
# piped file.
#
# `dynamo` reaches the nodes over UDP, which `kubectl port-forward` does not carry. The pod only waits, and
# `kubectl exec` starts the command: output that a pod writes before kubectl has attached to it is lost.
set -euo pipefail

if (($# < 3)); then
    echo "usage: $0 NAMESPACE RELEASE ARGUMENT_OF_DYNAMO..." >&2
    exit 2
fi
namespace=--namespace=$1 name=$2-command
shift 2

template=$(kubectl get podtemplate "$name" "$namespace" --output='jsonpath={.template}')
pod=pod/$name-$RANDOM$RANDOM spool=
trap 'kubectl delete "$pod" "$namespace" --wait=false --ignore-not-found >/dev/null; rm -f "$spool"' EXIT
# kubectl may handle the signal itself, and bash would then go on.
trap 'exit 130' INT

# The image has no `sleep`, so `dynamo` waits for a configuration that never comes. If this script is killed,
# the pod ends after a week.
changes='{"metadata": {"name": "'${pod#pod/}'"}, "spec": {
    "activeDeadlineSeconds": 604800, "terminationGracePeriodSeconds": 1,
    "containers": [{"name": "'$name'", "stdin": true, "args": ["--config=/dev/stdin", "cluster"]}]}}'
echo '{"apiVersion": "v1", "kind": "Pod",' "${template#\{}" |
    kubectl patch --local --filename=- --patch="$changes" --output=json |
    kubectl create "$namespace" --filename=- >/dev/null

if ! kubectl wait "$pod" "$namespace" --for=condition=Ready --timeout=5m >/dev/null; then
    kubectl events --for="$pod" "$namespace" >&2
    exit 1
fi
terminal=false
if [[ -t 0 && -t 1 && -t 2 ]]; then
    terminal=true
fi
command=(kubectl exec "$pod" "$namespace" --container="$name" --stdin --tty="$terminal" -- dynamo "$@")
if [[ -t 1 || -f /dev/stdout ]]; then
    "${command[@]}"
    exit
fi
# Kubernetes resets the connection soon after the command has ended, and drops what a slow reader has left.
# So the output goes to a file, and another process passes it on until the file is gone.
spool=$(mktemp) code=0
exec 3<"$spool"
{
    while [[ -e $spool ]] && kill -0 $$; do
        cat
        sleep 0.2
    done
    cat
} <&3 &
"${command[@]}" >"$spool" || code=$?
rm "$spool"
wait $!
exit "$code"
