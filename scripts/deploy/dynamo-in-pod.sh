#!/usr/bin/env bash
# Runs `dynamo` with the operator's certificate in a pod, which it then deletes:
#
#   scripts/deploy/dynamo-in-pod.sh default dynamo cluster health
#
# `dynamo` reaches the nodes over UDP, which `kubectl port-forward` does not carry. The pod has a fixed
# name, so one command runs at a time.
set -euo pipefail

if (($# < 3)); then
    echo "usage: $0 NAMESPACE RELEASE ARGUMENT_OF_DYNAMO..." >&2
    exit 2
fi
namespace=$1 name=$2-command
shift 2

template=$(kubectl get podtemplate "$name" --namespace="$namespace" --output='jsonpath={.template}')
terminal=false
if [[ -t 0 && -t 1 ]]; then
    terminal=true
fi
# kubectl demands an image, and the template replaces it.
exec kubectl run "$name" --namespace="$namespace" --image=replaced --restart=Never --rm --quiet \
    --stdin --tty="$terminal" --override-type=strategic --overrides="$template" -- "$@"
