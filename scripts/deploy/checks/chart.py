"""Makes the Secrets and renders the chart, with the commands that an operator uses."""

import json
import os
from typing import Any

from containers import DEPLOY, Engine, output_of

NAMESPACE, RELEASE = "shop", "dynamo"
CHART = DEPLOY / "helm"
IMAGE = "--set=image=localhost/dynamo"
BACKUPS = "--set=backup.schedule=0 3 * * *,backup.destination=s3://backups/shop,backup.secret=s3-keys"


def secrets(engine: Engine, nodes: int) -> str:
    """The image's own `dynamo-node` makes the cluster's files, in the folder `cluster`."""
    path = f"PATH={engine.root}/usr/bin:{os.environ['PATH']}"
    return output_of("env", path, DEPLOY / "secrets.sh", NAMESPACE, RELEASE, engine.directory / "cluster", str(nodes))


def render(*options: str) -> str:
    return output_of("helm", "template", RELEASE, CHART, f"--namespace={NAMESPACE}", IMAGE, *options)


def objects(manifests: str) -> dict[tuple[str, str], Any]:
    """The objects of a YAML text, by kind and name. kubectl converts them without a server."""
    words = ["kubectl", "patch", "--local", "--filename=-", "--type=merge", "--patch={}", "--output=json"]
    rest, found = output_of(*words, given=manifests), {}
    while rest := rest.lstrip():
        item, end = json.JSONDecoder().raw_decode(rest)
        found[item["kind"], item["metadata"]["name"]] = item
        rest = rest[end:]
    return found
