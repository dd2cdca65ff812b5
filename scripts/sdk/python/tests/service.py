"""The service that test_services.py drives, as a WSGI and an ASGI application."""

import asyncio
import json
import os
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor, wait
from typing import Any

from dynamo_client import TEXT, AsyncClient, Client
from real_nodes import CA, NODES, TOKEN

LOCK_SECONDS = 3600  # A lock that is left behind must outlast the test.

db, async_db = Client(NODES, token=TOKEN, ca=CA), AsyncClient(NODES, token=TOKEN, ca=CA)
with ThreadPoolExecutor(20) as warm_up:  # With --preload, the workers inherit these connections.
    list(warm_up.map(db.bucket("sessions", TEXT).get, 100 * ["warm-up"]))


def call(kind: str, key: str, lock: str) -> object:
    if kind == "count":
        return db.typed("@counts", strict=True).counter(key).increment()
    if kind == "read":
        return db.bucket("sessions", TEXT, strict=True).get(key).value
    with db.lock(":locks", lock, ttl=LOCK_SECONDS):
        return call("read", key, lock)


async def call_async(kind: str, key: str, lock: str) -> object:
    if kind == "count":
        return await async_db.typed("@counts", strict=True).counter(key).increment()
    if kind == "read":
        return (await async_db.bucket("sessions", TEXT, strict=True).get(key)).value
    async with async_db.lock(":locks", lock, ttl=LOCK_SECONDS):
        return await call_async("read", key, lock)


def report(futures: list[Any], late: set[Any]) -> bytes:
    def outcome(future: Any) -> dict[str, object]:
        if future in late:
            return {"error": "Deadline"}
        error = future.exception()
        return {"error": type(error).__name__, "message": str(error)} if error else {"value": future.result()}

    return json.dumps({"process": os.getpid(), "outcomes": [*map(outcome, futures)]}).encode()


def wsgi(environ: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
    request, start = json.load(environ["wsgi.input"]), threading.Event()
    with ThreadPoolExecutor(len(request["calls"]), initializer=start.wait) as threads:
        try:
            futures = [threads.submit(call, *arguments) for arguments in request["calls"]]
        finally:
            start.set()
        _, late = wait(futures, request["deadline"])  # A thread cannot be cancelled, so a late call continues.
    start_response("200 OK", [])
    return [report(futures, late)]


async def asgi(_: object, receive: Callable[[], Awaitable[Any]], send: Callable[[Any], Awaitable[None]]) -> None:
    parts = [await receive()]
    while parts[-1].get("more_body"):
        parts.append(await receive())
    request = json.loads(b"".join(part["body"] for part in parts))
    tasks = [asyncio.create_task(call_async(*arguments)) for arguments in request["calls"]]
    _, late = await asyncio.wait(tasks, timeout=request["deadline"])
    # Like an anyio cancel scope in FastAPI, this also cancels every `await` during a task's cleanup.
    while [task for task in late if task.cancel()]:
        await asyncio.sleep(0)
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": report(tasks, late)})
