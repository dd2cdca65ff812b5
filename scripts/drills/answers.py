"""What nodes answer, as far as the drills read it. docs/HTTP.md describes all fields."""

from typing import TypedDict


class Member(TypedDict):
    id: str
    name: str
    state: str


class Members(TypedDict):
    """`GET /v1/cluster`."""

    members: list[Member]


class Ring(TypedDict):
    """`GET /v1/ring`: for each partition the ids of the nodes that hold it."""

    partitions: list[list[str]]


class Transfers(TypedDict):
    """`GET /v1/transfers`."""

    transfers: list[object]
    leaving: list[str]
    settled: int
    partitions: int


class PlannedNode(TypedDict):
    node: str
    name: str


# `from` is a keyword, so this record has no class.
PlannedLink = TypedDict("PlannedLink", {"from": str, "to": str, "copies": int})


class Plan(TypedDict):
    """`POST /v1/cluster/plan` and `/v1/cluster/commit`."""

    plan: str
    copies: int
    copies_moved: int
    copies_lower_bound: int
    bytes: int
    nodes: list[PlannedNode]
    links: list[PlannedLink]


class Replica(TypedDict):
    name: str
    state: str


class Explanation(TypedDict):
    """`GET /v1/explain/BUCKET/KEY`."""

    agree: bool
    hints: list[object]
    replicas: list[Replica]


class Sibling(TypedDict):
    value: str  # Base64.


class Siblings(TypedDict):
    """`GET /v1/kv/BUCKET/KEY` with status 300."""

    siblings: list[Sibling]


def metrics_of(text: str) -> dict[str, float]:
    """The samples of `GET /metrics`, summed over the labels of each metric."""
    found: dict[str, float] = {}
    for line in text.splitlines():
        if line and not line.startswith("#"):
            name, value = line.rsplit(" ", 1)
            name = name.split("{")[0]
            found[name] = found.get(name, 0) + float(value)
    return found
