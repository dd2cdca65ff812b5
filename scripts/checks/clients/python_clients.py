"""Uses one Python library as an application would: `python_clients.py LIBRARY HOST:PORT`.

Each line of input is a prefix for keys, and starts a round. The answer is one line: `ok`, or what went wrong.
"""

import sys
import time
import traceback
from collections.abc import Callable
from typing import Any

# Uses the library once. All keys begin with the argument.
Round = Callable[[str], None]


def expect(found: object, expected: object) -> None:
    if found != expected:
        raise AssertionError(f"expected {expected!r}, found {found!r}")


def redis_py(url: str) -> Round:
    import redis

    client = redis.Redis.from_url(url, decode_responses=True)
    linearizable = redis.Redis.from_url(f"{url}?db=100")

    def play(key: str) -> None:
        expect(client.set(f"{key}:text", "grüß\r\n", ex=600), True)
        expect(client.set(f"{key}:text", "other", nx=True), None)
        expect(client.mget(f"{key}:text", f"{key}:none"), ["grüß\r\n", None])
        expect(client.ttl(f"{key}:text") in range(1, 601), True)
        expect(client.hset(f"{key}:hash", mapping={"name": "alice", "visits": 1}), 2)
        expect(client.hincrby(f"{key}:hash", "visits", 2), 3)
        expect(client.hgetall(f"{key}:hash"), {"name": "alice", "visits": "3"})
        expect(client.zadd(f"{key}:scores", {"bob": 2.5, "eve": 1}), 2)
        expect(client.zrange(f"{key}:scores", 0, -1, withscores=True), [("eve", 1), ("bob", 2.5)])
        with client.pipeline() as transaction:
            transaction.sadd(f"{key}:set", "a", "b")
            transaction.srem(f"{key}:set", "a")
            transaction.smembers(f"{key}:set")
            expect(transaction.execute(), [2, 1, {"b"}])
        keys = [f"{key}:{name}" for name in ("hash", "scores", "set", "text")]
        expect(sorted(set(client.scan_iter(f"{key}:*"))), keys)
        expect(client.delete(*keys), 4)
        expect(client.exists(*keys), 0)
        for locks in (client, linearizable):
            with locks.lock(key, timeout=600, blocking=False) as lock:
                expect(locks.lock(key).acquire(blocking=False), False)
                lock.extend(600)
                expect(locks.ttl(key) in range(601, 1201), True)
                lock.reacquire()
                expect(locks.ttl(key) in range(1, 601), True)
            expect(locks.exists(key), 0)

    return play


def django_with(backend: str, url: str) -> Any:
    """Configures Django with a cache that also holds the sessions, and returns the cache."""
    import django
    from django.conf import settings
    from django.core.cache import cache

    settings.configure(SECRET_KEY="only for tests", CACHES={"default": {"BACKEND": backend, "LOCATION": url}})
    django.setup()
    return cache


def use_django_cache(cache: Any, key: str) -> None:
    cache.set(f"{key}:page", {"title": "Home"}, 600)
    expect(cache.add(f"{key}:page", "other"), False)
    expect(cache.get(f"{key}:page"), {"title": "Home"})
    expect(cache.touch(f"{key}:page", 900), True)
    expect(cache.get_or_set(f"{key}:hits", 10), 10)
    expect(cache.incr(f"{key}:hits", 5), 15)
    expect(cache.decr(f"{key}:hits"), 14)
    many = {f"{key}:a": 1, f"{key}:b": [2]}
    cache.set_many(many, 600)
    expect(cache.get_many([*many, f"{key}:none"]), many)
    cache.delete_many(list(many))
    expect(cache.has_key(f"{key}:a"), False)


def use_django_session(user: str) -> None:
    from django.contrib.sessions.backends.cache import SessionStore

    session = SessionStore()
    session["user"] = user
    session.save()
    before_login = session.session_key
    session.cycle_key()
    after_login = session.session_key
    expect(SessionStore(after_login).get("user"), user)
    expect(session.exists(before_login), False)
    session.flush()
    expect(SessionStore(after_login).get("user"), None)


def django_cache(url: str) -> Round:
    cache = django_with("django.core.cache.backends.redis.RedisCache", url)

    def play(key: str) -> None:
        use_django_cache(cache, key)
        use_django_session(key)
        cache.clear()
        expect(cache.get(f"{key}:page"), None)

    return play


def django_redis(url: str) -> Round:
    cache = django_with("django_redis.cache.RedisCache", url)

    def play(key: str) -> None:
        use_django_cache(cache, key)
        use_django_session(key)
        expect(cache.persist(f"{key}:page"), True)
        expect(cache.ttl(f"{key}:page"), None)
        expect(cache.delete_pattern(f"{key}:*"), 2)
        expect(cache.get(f"{key}:hits"), None)

    return play


def flask_session(url: str) -> Round:
    import redis
    from flask import Flask, session
    from flask_session import Session

    app = Flask(__name__)
    app.config.update(TESTING=True, SESSION_TYPE="redis", SESSION_REDIS=redis.Redis.from_url(url))
    Session(app)

    @app.post("/login/<user>")
    def login(user: str) -> str:
        session["user"] = user
        return ""

    @app.get("/")
    def home() -> str:
        return str(session.get("user", "nobody"))

    @app.post("/logout")
    def logout() -> str:
        session.clear()
        return ""

    def play(user: str) -> None:
        browser = app.test_client()
        browser.post(f"/login/{user}")
        expect(browser.get("/").text, user)
        cookie = browser.get_cookie("session")
        assert cookie is not None
        browser.post("/logout")
        browser.set_cookie("session", cookie.value)
        expect(browser.get("/").text, "nobody")

    return play


def flask_limiter(url: str) -> Round:
    from flask import Flask, request
    from flask_limiter import Limiter

    app = Flask(__name__)
    app.testing = True
    limiter = Limiter(lambda: request.args["user"], app=app, storage_uri=url, headers_enabled=True)

    @app.get("/")
    @limiter.limit("2 per hour")
    def home() -> str:
        return ""

    def play(user: str) -> None:
        answers = [app.test_client().get("/", query_string={"user": user}) for _ in range(3)]
        expect([answer.status_code for answer in answers], [200, 200, 429])
        expect([answer.headers["X-RateLimit-Remaining"] for answer in answers], ["1", "0", "0"])
        expect(int(answers[0].headers["X-RateLimit-Reset"]) > time.time() + 1800, True)

    return play


# Django's `clear` empties its database, so it gets one of its own.
LIBRARIES: dict[str, tuple[Callable[[str], Round], int]] = {
    "redis-py": (redis_py, 0),
    "django": (django_cache, 1),
    "django-redis": (django_redis, 2),
    "flask-session": (flask_session, 0),
    "flask-limiter": (flask_limiter, 0),
}


def main() -> None:
    library, address = sys.argv[1:]
    connect, database = LIBRARIES[library]
    play = connect(f"redis://{address}/{database}")
    for line in sys.stdin:
        try:
            play(line.strip())
            print("ok", flush=True)
        except Exception as error:  # noqa: BLE001 - the caller judges every failure
            frames = traceback.extract_tb(error.__traceback__)
            lines = [frame.lineno for frame in frames if frame.filename == __file__ and frame.name != "expect"]
            print(f"line {lines[-1]}: {type(error).__name__}:", *str(error).split(), flush=True)


if __name__ == "__main__":
    main()
