"""Takes and releases redis-py's `Lock`: `python_locks.py redis-py HOST:PORT DATABASE`.

A line of input is `take NAME SECONDS` or `release`. The answer is one line: `ok`, `busy`, or what went wrong.
"""

import sys

import redis
from redis.lock import Lock


def main() -> None:
    _, address, database = sys.argv[1:]
    client = redis.Redis.from_url(f"redis://{address}/{database}")
    lock: Lock | None = None
    for line in sys.stdin:
        try:
            match line.split():
                case ["take", name, seconds]:
                    # A new connection returns to the preferred node after its restart.
                    client.connection_pool.disconnect()
                    lock = client.lock(name, timeout=int(seconds))
                    print("ok" if lock.acquire(blocking=False) else "busy", flush=True)
                case ["release"] if lock is not None:
                    lock.release()
                    print("ok", flush=True)
                case _:
                    sys.exit(f"cannot follow {line!r}")
        except redis.RedisError as error:
            print(f"{type(error).__name__}:", *str(error).split(), flush=True)


if __name__ == "__main__":
    main()
