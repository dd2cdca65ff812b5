"""Detects the mocks and tracers that patch httpx, such as respx and OpenTelemetry, so that requests reach them."""

import sys
from types import FunctionType
from typing import Any

import httpx

CLIENT_METHODS = ("__init__", "send", "_send_single_request", "_transport_for_url")


def is_httpx_patched(is_async: bool) -> bool:
    prefix, method = ("Async", "handle_async_request") if is_async else ("", "handle_request")
    core = sys.modules.get("httpcore")  # httpx imports it on first use.
    return (
        _is_patched(httpx.AsyncClient if is_async else httpx.Client, *CLIENT_METHODS)
        or _is_patched(httpx.AsyncHTTPTransport if is_async else httpx.HTTPTransport, method)
        or _is_patched(getattr(core, f"{prefix}ConnectionPool", None), method)
    )


def sender(transport: Any, is_async: bool) -> Any:
    """Avoids httpx's client unless it is patched, because it logs each URL, and a key may be a secret."""
    client: Any = httpx.AsyncClient if is_async else httpx.Client
    if _is_patched(client, *CLIENT_METHODS):
        return client(transport=transport, trust_env=False).send
    return transport.handle_async_request if is_async else transport.handle_request


def _is_patched(owner: object, *names: str) -> bool:
    for name in names:
        method: Any = getattr(owner, name, None)
        # A wrapper can copy `__module__` and deceive `isinstance`, but it has its own type or its own globals.
        package = method.__globals__.get("__package__") if type(method) is FunctionType else None
        if method is not None and package not in ("httpx", "httpx._transports", "httpcore._sync", "httpcore._async"):
            return True
    return False
