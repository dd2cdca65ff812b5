"""Checks what the procedures do not reach: the chart's refusals, and each of its options."""

import json
from pathlib import Path

from commands import attempt, demand, output_of

CHART = "scripts/deploy/helm"
IMAGE = "--set=image=localhost/dynamo"
DASHBOARD = "docs/monitoring/dashboard.json"
GRAFANA = f"--set-file=grafana.dashboard={DASHBOARD}"
DRY_RUN = ["kubectl", "apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "--filename=-"]
# Takes the other branch of each condition in the templates.
ALL_OPTIONS = [
    "--set=backup.schedule=0 3 * * *,backup.destination=s3://backups/shop,backup.serviceAccountName=default",
    "--set=backup.incremental=true,backup.fullEvery=3d,backup.keep=30d,backup.requireSeries=true",
    "--set=https=true,distinctMachines=false,storage.className=fast,imagePullSecrets[0].name=registry",
    "--set=nodeSelector.disk=ssd,tolerations[0].operator=Exists,podAnnotations.team=shop",
    "--set=imagePullPolicy=Always,user=any,spreadOverZones=true,backup.authority=text",
    '--set-json=settings={"limits.requests_max": 1000000, "log.format": "json", "writes.distinct_zones": true}',
    GRAFANA,
    *(
        f"--set={of}env[0].name=TZ,{of}volumes[0].name=more,{of}volumes[0].secret.secretName=more,"
        f"{of}volumeMounts[0].name=more,{of}volumeMounts[0].mountPath=/more"
        for of in ["", "backup."]
    ),
]
PROMETHEUS = ["--set=prometheus.tokenSecret=monitor", "--set-file=prometheus.rules=docs/monitoring/alerts.yml"]


def render(*options: str) -> str:
    return output_of("helm", "template", "other", CHART, IMAGE, *options)


def demand_refusal(reason: str, *words: str, given: str = "") -> None:
    ended = attempt(*words, given=given)
    demand(ended.returncode != 0 and reason in ended.stderr, f"no refusal that names {reason!r}: {ended}")


def check_dashboard() -> None:
    for options in [[], ["--set=grafana=null"]]:
        demand("other-dashboard" not in render(*options), "the dashboard is installed by default")
    config_map = render(GRAFANA, "--show-only=templates/grafana.yaml")
    content = json.loads(config_map.partition("dynamo.json:")[2])
    demand(content == Path(DASHBOARD).read_text(), "the chart alters the dashboard")
    demand('"grafana_dashboard":"1"' in config_map, "the dashboard lacks the sidecar's default label")
    demand('"team":"shop"' in render(GRAFANA, "--set=grafana.labels.team=shop"), "`grafana.labels` has no effect")
    demand_refusal("--set-file", "helm", "template", CHART, IMAGE, f"--set=grafana.dashboard={DASHBOARD}")


def check_release_labels() -> None:
    """The targets and the chart's own alerts must differ from those of another release."""
    objects = render(*ALL_OPTIONS, *PROMETHEUS, "--namespace=shop", "--show-only=templates/prometheus.yaml")
    for text in [
        '{targetLabel: dynamo_cluster, replacement: "other"}',
        'absent(up{job="dynamo", namespace="shop", dynamo_cluster="other"})',
        'labels: {"dynamo_cluster":"other","namespace":"shop","severity":"warning"}',
    ]:
        demand(text in objects, f"the objects for Prometheus lack {text}")


def check() -> None:
    check_dashboard()
    check_release_labels()
    for options in [[], ALL_OPTIONS]:
        output_of("helm", "lint", "--strict", CHART, IMAGE, *options, *PROMETHEUS)
        output_of(*DRY_RUN, given=render(*options))
    demand_refusal("preStep", *DRY_RUN, given=render().replace("preStop", "preStep"))
    demand_refusal("`image` is missing", "helm", "template", CHART)
    demand_refusal("replica", "helm", "template", CHART, IMAGE, "--set=replica=4")
    demand_refusal("backup.incremental", "helm", "template", CHART, IMAGE, ALL_OPTIONS[0], "--set=backup.keep=30d")
    whole = render(*ALL_OPTIONS, *PROMETHEUS)
    incremental = '["backup","s3://backups/shop","--incremental","--full-every","3d","--keep","30d","--require-series"]'
    demand(incremental in whole, "the backups are not incremental")
    for text in ['value: "1000000"', "kind: PodMonitor", "DynamoNodeDown", "DynamoBackupIsOld"]:
        demand(text in whole, f"the objects lack {text}")
    demand("runAsUser" not in whole and "runAsUser: 1000000" in render("--set=user=1000000"), "`user` has no effect")
    print("the API server accepts the chart with all options")
