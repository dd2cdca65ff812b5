"""Checks that every query of a Grafana dashboard selects one cluster, and returns data from a real Prometheus.

`cargo xtask dashboard` runs this script against a scratch cluster. The script writes to the bucket `dashboard`.
"""

import argparse
import json
import math
import re
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path
from string import Template
from typing import Any
from urllib.parse import urlencode

JOB = "dynamo"
# Prometheus scrapes each node twice: with these optional target labels, and without them.
LABELS = {"namespace": "shop", "cluster": "east", "dynamo_cluster": "carts"}
NO_LABELS = dict.fromkeys(LABELS, "")
# The other values that Grafana would substitute, with all instances selected.
VARIABLES = {"job": JOB, "instance": ".*", "__rate_interval": "1m"}
POLL_SECONDS = 0.5


def panel_queries(parent: dict[str, Any]) -> Iterator[tuple[str, str]]:
    for panel in parent.get("panels", []):
        for target in panel.get("targets", []):
            yield f"panel {panel['title']!r}", target["expr"]
        # Grafana nests the panels of a collapsed row inside that row.
        yield from panel_queries(panel)


def variable_queries(dashboard: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Translates Grafana's `label_values(selector, label)` into PromQL that is empty if the label is missing."""
    for variable in dashboard["templating"]["list"]:
        if variable["type"] == "query":
            name, query = f"variable {variable['name']!r}", variable["query"]
            call = re.fullmatch(r"label_values\((.+),\s*(\w+)\)", query if isinstance(query, str) else query["query"])
            if not call:
                sys.exit(f"error: cannot check {name}: write its query as label_values(selector, label)")
            yield name, f"count by ({call[2]}) ({call[1]}) unless vector(0)"


def selects_one_cluster(query: str) -> bool:
    selectors = re.findall(r"\b(?:up|dynamo_\w+|process_\w+)\b(\{.*?\})?", query)
    return all(f'{label}="${label}"' in selector for selector in selectors for label in ["job", *LABELS])


def request(address: str, method: str, path: str, body: bytes | None = None) -> tuple[int, bytes]:
    with closing(HTTPConnection(address, timeout=30)) as connection:
        connection.request(method, path, body)
        response = connection.getresponse()
        return response.status, response.read()


@contextmanager
def prometheus(nodes: list[str], deadline: float) -> Iterator[str]:
    """Runs a Prometheus that scrapes the nodes, and yields its address once it is ready."""
    with tempfile.TemporaryDirectory(prefix="dynamo-dashboard-") as directory:
        config, log = Path(directory, "prometheus.yml"), Path(directory, "log")
        targets = [{"targets": nodes, "labels": LABELS}, {"targets": nodes}]
        job = {"job_name": JOB, "scrape_interval": "1s", "static_configs": targets}
        config.write_text(json.dumps({"scrape_configs": [job]}))
        options = [f"--config.file={config}", f"--storage.tsdb.path={directory}/data"]
        with log.open("w") as output:
            process = subprocess.Popen(["prometheus", "--web.listen-address=127.0.0.1:0", *options], stderr=output)
        try:
            while process.poll() is None and time.monotonic() < deadline:
                # Only the log reveals which port the system chose.
                listening = re.search(r"address=(127\.0\.0\.1:[1-9]\d*)\s", log.read_text())
                if listening and request(listening[1], "GET", "/-/ready")[0] == 200:
                    yield listening[1]
                    return
                time.sleep(POLL_SECONDS)
            sys.exit(f"error: Prometheus did not become ready. Its log follows:\n{log.read_text()}")
        finally:
            process.kill()
            process.wait()


def send_traffic(node: str) -> None:
    path = f"/v1/kv/dashboard/{uuid.uuid4()}"
    request(node, "PUT", path, b"value")
    request(node, "GET", path)
    # `dynamo_request_problems_total` has no series until the first error, so send an invalid request too.
    request(node, "GET", f"{path}?r=invalid")


def has_data(server: str, name: str, query: str) -> bool:
    """One finite sample is enough, because the percentiles of unused operations are NaN."""
    parameters = urlencode({"query": query})
    status, body = request(server, "GET", f"/api/v1/query?{parameters}")
    if status != 200:
        sys.exit(f"error: Prometheus rejected the query of {name}: {query}\n{body.decode()}")
    return any(math.isfinite(float(series["value"][1])) for series in json.loads(body)["data"]["result"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dashboard", type=Path, help="the dashboard's JSON file")
    parser.add_argument("nodes", nargs="+", metavar="HOST:PORT", help="the HTTP addresses of the nodes")
    parser.add_argument("--timeout", type=int, default=120, metavar="SECONDS", help="how long to wait for data")
    arguments = parser.parse_args()

    dashboard = json.loads(arguments.dashboard.read_text())
    panels = list(panel_queries(dashboard))
    if not panels:
        sys.exit(f"error: {arguments.dashboard} has no panel with a query")
    if mixed := [f"  {name}: {query}" for name, query in panels if not selects_one_cluster(query)]:
        sys.exit("\n".join([f"error: these queries mix clusters; select job, {', '.join(LABELS)}:", *mixed]))
    queries = [
        (name, Template(query).substitute(VARIABLES | labels))
        for labels, templates in [(LABELS, [*panels, *variable_queries(dashboard)]), (NO_LABELS, panels)]
        for name, query in templates
    ]

    deadline = time.monotonic() + arguments.timeout
    with prometheus(arguments.nodes, deadline) as server:
        while empty := [f"  {name}: {query}" for name, query in queries if not has_data(server, name, query)]:
            if time.monotonic() >= deadline:
                heading = f"error: no data after {arguments.timeout} s; compare these queries with a node's /metrics:"
                sys.exit("\n".join([heading, *empty]))
            for node in arguments.nodes:
                send_traffic(node)
            time.sleep(POLL_SECONDS)
    print(f"all {len(queries)} dashboard queries return data")


if __name__ == "__main__":
    main()
