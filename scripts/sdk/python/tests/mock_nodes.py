"""Responses for `httpx.MockTransport`, and a wait for asyncio tests."""

import asyncio
import time
from collections.abc import Callable

import httpx

HEADERS = {"Dynamo-Context": "c", "Dynamo-Receipt": "r", "ETag": '"1-a"'}


def ok(body: bytes = b"") -> httpx.Response:
    return httpx.Response(200, headers=HEADERS, content=body)


def problem(status: int, code: str, detail: str = "") -> httpx.Response:
    return httpx.Response(status, json={"type": f"urn:dynamo:problem:{code}", "detail": detail})


async def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < deadline, "the condition did not become true"
        await asyncio.sleep(0.001)
