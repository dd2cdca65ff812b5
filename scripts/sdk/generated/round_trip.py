"""Stores and reads every byte value through a generated client. The argument is a node's URL."""

import sys

from openapi_client import ApiClient, Configuration, ObjectsApi

api = ObjectsApi(ApiClient(Configuration(host=sys.argv[1])))
value = bytes(range(256))
api.put_object("generated", "python/key", body=value, w=2, timeout_ms=30_000)
found = api.get_object("generated", "python/key", r=2, timeout_ms=30_000)
if found != value:
    sys.exit(f"read {found!r}")
