"""Forks during a discovery, as `gunicorn --preload -k gevent` does. Prints which process runs each discovery."""

import os
from importlib import import_module


def main() -> None:
    import_module("gevent.monkey").patch_all()
    from threading import Event

    import httpx
    from dynamo_client import TEXT, Client
    from mock_nodes import ok

    def respond(_: object, request: httpx.Request) -> httpx.Response:
        if request.url.path != "/v1/cluster":
            return ok()
        starter = role
        started.set()
        forked.wait()
        print(f"started in the {starter}, ended in the {role}", flush=True)
        return httpx.Response(200, json={"members": []})

    setattr(httpx.HTTPTransport, "handle_request", respond)  # noqa: B010
    role, started, forked = "parent", Event(), Event()
    bucket = Client("127.0.0.1", discover=True).bucket("b", TEXT)
    bucket.get("k")
    started.wait()
    if os.fork():
        os.wait()
    else:
        role = "child"
    forked.set()
    bucket.get("k")
    import_module("gevent").wait()


if __name__ == "__main__":
    main()
