"""Lets the requests of schemathesis follow the rules that OpenAPI can state only in words."""

from pathlib import Path
from typing import Any
from urllib.parse import unquote

import schemathesis

# A node that runs out of time rightly answers 503 or 504, which schemathesis takes for a bug.
TIMEOUT_MS_MIN = 10_000
FAR_DEADLINE = "9" * 19
# A feed rightly stays silent for the whole wait, which schemathesis takes for a timeout.
WAIT_MS_MAX = 50_000
# Only an authority can make a certificate. schemathesis runs in the directory of the cluster.
CERTIFICATE = Path("client/identity/certificate.pem")
LIMITS = {"value_bytes_max": 1 << 20, "siblings_max": 100}
TRANSACTION_KEYS_MAX = 32
# The fields of an index are paths that do not overlap.
INDEX_FIELDS = ["a", "b.c", "d[]"]


def before_call(_context: Any, case: Any, _options: Any) -> None:
    query, headers = case.query or {}, case.headers or {}
    if not isinstance(query, dict):
        return
    timeout = str(query.get("timeout_ms"))
    if timeout.isascii() and timeout.isdigit() and 1 <= int(timeout) < TIMEOUT_MS_MIN:
        query["timeout_ms"] = TIMEOUT_MS_MIN
    wait = str(query.get("wait_ms"))
    if wait.isascii() and wait.isdigit() and 1 <= int(wait) <= WAIT_MS_MAX:
        query["wait_ms"] = 1
    deadline = str(headers.get("Dynamo-Deadline"))
    if deadline.isascii() and deadline.isdigit() and len(deadline) <= len(FAR_DEADLINE):
        headers["Dynamo-Deadline"] = FAR_DEADLINE
    if case.meta is None or not case.meta.generation.mode.is_positive:
        # A space that is encoded as `+` would turn an invalid name into that of a grouped bucket.
        bucket = (case.path_parameters or {}).get("bucket")
        if isinstance(bucket, str) and "+" in bucket:
            case.path_parameters["bucket"] = bucket.replace("+", "%20")
        return

    # Only a node can make a cursor or a context.
    query.pop("cursor", None)
    if headers.get("Dynamo-Context"):
        headers["Dynamo-Context"] = ""
    if "If-Match" in headers:
        headers.pop("If-None-Match", None)
    if is_linearizable(case):
        drop_quorums(case, query)
    else:
        headers.pop("If-Match", None)
        headers.pop("If-None-Match", None)
    if query.get("quorum") == "local":
        query.pop("r", None)
        query.pop("w", None)
    if "expires_at" in query:
        query.pop("expiry_ms", None)
    elif case.method == "PATCH":
        query.setdefault("expiry_ms", 60_000)
    if case.path == "/v1/buckets" and query.keys() - {"all"}:
        query["all"] = "true"
    if query.keys() & {"from", "below"}:
        query.setdefault("order", "asc")
    if "snapshot" in query and not takes_transactions(case):
        del query["snapshot"]
    # A link from another operation can bring a typed bucket, which has no indexes.
    if case.path.endswith("{index}") and case.method != "DELETE" and is_typed(case):
        case.path_parameters["bucket"] = "plain"
    fit_to_node(query)
    case.query = query
    if isinstance(case.body, dict):
        fit_to_node(case.body)
        if "keys" in case.body:
            empty = ("", {"base64": ""})
            case.body["keys"] = ["k" if key in empty else key for key in case.body["keys"]]
            if str(query.get("snapshot")).lower() == "true":
                keys = case.body["keys"][:TRANSACTION_KEYS_MAX]
                case.body["keys"] = [distinct_key(position, key) for position, key in enumerate(keys)]
        if "certificate" in case.body:
            case.body["certificate"] = CERTIFICATE.read_text()
        for command in case.body.get("commands", []):
            keep_one_expiry(command)
        if "operations" in case.body:
            fit_operations(case)
        if "fields" in case.body and "/indexes/" in case.path:
            case.body["fields"] = INDEX_FIELDS
        if case.path.startswith("/v1/query/"):
            fit_query(case.body)
        # Only a bucket's name makes it linearizable.
        if case.body.get("profile") == "linearizable":
            del case.body["profile"]
        if case.method == "PUT" and case.path == "/v1/buckets/{bucket}" and is_typed(case):
            for setting in ("profile", "reconciliation", "expiry_ms"):
                case.body.pop(setting, None)


def fit_to_node(fields: dict[str, Any]) -> None:
    """The description suits every cluster, but this one has N = 1 and the default limits."""
    for name, value in {"n": 1, "r": 1, "w": 1, "limits": LIMITS}.items():
        if fields.get(name) is not None:
            fields[name] = value


def is_typed(case: Any) -> bool:
    return str(case.path_parameters["bucket"]).startswith(("@", "%40"))


def is_linearizable(case: Any) -> bool:
    return ":" in unquote(str((case.path_parameters or {}).get("bucket")))


def takes_transactions(case: Any) -> bool:
    return unquote(str(case.path_parameters["bucket"])).startswith(":+")


def distinct_key(position: int, key: Any) -> str:
    """The keys of one request differ, and belong to one group."""
    return f"group/{position}/{key[:200] if isinstance(key, str) else ''}"


def drop_quorums(case: Any, query: dict[str, Any]) -> None:
    """A majority decides in a linearizable bucket, so only its listings choose a quorum."""
    query.pop("w", None)
    if case.path.endswith("{key}") or case.path in ("/v1/get/{bucket}", "/v1/write/{bucket}"):
        query.pop("r", None)
    if query.get("quorum") == "local":
        del query["quorum"]
    if case.path == "/v1/buckets/{bucket}" and isinstance(case.body, dict):
        for setting in ("profile", "reconciliation", "r", "w", "durability", "quorum", "degraded"):
            case.body.pop(setting, None)


def fit_operations(case: Any) -> None:
    """The keys of a batch or a commit differ, and its operations suit the route and the kind of bucket."""
    for position, operation in enumerate(case.body["operations"]):
        operation["key"] = distinct_key(position, operation["key"])
        if operation["op"] == "check" and case.path == "/v1/write/{bucket}":
            operation["op"] = "delete"
        if operation["op"] == "check" and not operation.get("only_if"):
            operation["only_if"] = "absent"
        unsuitable = ["context", "only_if" if operation.get("if_match") else "if_match"]
        if not is_linearizable(case):
            unsuitable += ["if_match", "only_if"]
        if is_typed(case):
            operation["op"] = "delete"
            unsuitable += ["value", "content_type", "expiry_ms", "expires_at"]
        for field in unsuitable:
            operation.pop(field, None)
        keep_one_expiry(operation)


def fit_query(body: dict[str, Any]) -> None:
    """The bounds have one type and a field of their own, strings are short, and only a node can make a cursor."""
    body.pop("cursor", None)
    bounds = [name for name in ("prefix", "from", "below") if body.get(name) is not None]
    for name in bounds:
        if type(body[name]) is type(body[bounds[0]]):
            body[name] = shortened(body[name])
        else:
            del body[name]
    if "equal" in body:
        body["equal"] = [shortened(value) for value in body["equal"][: len(INDEX_FIELDS) - bool(bounds)]]


def shortened(value: Any) -> Any:
    """A query's string has fewer than 256 bytes, and a character takes up to four."""
    return value[:63] if isinstance(value, str) else value


def keep_one_expiry(command: dict[str, Any]) -> None:
    given = [field for field in ("expires_at", "expiry_ms", "keep_expiry") if command.get(field)]
    for field in given[1:]:
        del command[field]
    if command["op"] == "expire" and not given:
        command["expiry_ms"] = 60_000


schemathesis.hook(before_call)
