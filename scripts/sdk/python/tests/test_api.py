"""Every feature, on healthy nodes."""

import asyncio
import json
import math
import ssl
import time
import unittest
from contextlib import suppress
from datetime import timedelta
from typing import Any, assert_type
from unittest.mock import Mock, patch

import dynamo_client as dynamo
import httpx
from dynamo_client import BYTES, JSON, TEXT, AsyncClient, Check, Client, Delete, Put
from real_nodes import CA, NODES, PATIENT, TOKEN, union, until

TLS = ssl.create_default_context(cafile=CA)
ODD_KEYS = ["a/../b", "b", ".", "..", "%2F", "/", "a b+c?d#e&f", "ключ 💀", "\0\n", "\udcff"]
db = Client([f"{node}/" for node in NODES], **PATIENT)
tearDownModule = db.close


class FaultyNetwork(httpx.HTTPTransport):
    is_down = False
    renewals = 0
    lose_response_to = ""
    """A method, or a path."""

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        if self.is_down:
            raise httpx.ConnectError("the network is down")
        response = super().handle_request(request)
        if self.lose_response_to in (request.method, request.url.path) and response.is_success:
            self.lose_response_to = ""
            response.close()
            raise httpx.ReadError("the response is lost")
        self.renewals += request.method == "PATCH" and response.is_success
        return response


class Indexes(unittest.TestCase):
    def test_an_index_finds_old_and_new_values_page_by_page(self) -> None:
        for name in ("py-users", ":py-users"):
            users = db.bucket(name, JSON, strict=True)
            users.put("ada", {"city": "Oslo", "age": 36})
            users.create_index("by-city", ["city", "age"])
            users.put_many({"bob": {"city": "Oslo", "age": 17}, "eve": {"city": "Oslo", "age": 2**63 + 1}})
            self.assertEqual(users.indexes(), {"by-city": ["city", "age"]})
            found = [(user.key, user.term) for user in users.find("by-city", "Oslo", start=18)]
            self.assertEqual(found, [("ada", ("Oslo", 36)), ("eve", ("Oslo", 2**63 + 1))])
            first = users.find_page("by-city", prefix="O", order="desc", limit=2)
            second = users.find_page("by-city", prefix="O", order="desc", limit=2, cursor=first.cursor)
            self.assertEqual([user.key for user in first.entries + second.entries], ["eve", "ada", "bob"])
            self.assertIsNone(second.cursor)
            with self.assertRaises(dynamo.NotApplied) as refused:
                users.create_index("by-city", ["city"])
            self.assertEqual(refused.exception.code, "index-exists")
            self.assertRaises(ValueError, list, users.find("by-city", math.nan))
            users.drop_index("by-city")


class Objects(unittest.TestCase):
    def test_odd_keys_and_binary_values_round_trip(self) -> None:
        bucket = db.bucket("py-keys", BYTES, strict=True)
        values = {key: bytes(range(256)) * index for index, key in enumerate(ODD_KEYS)}
        for key, value in values.items():
            bucket.put(key, value)
        self.assertEqual({key: bucket.get(key).value for key in bucket.keys(order="ring")}, values)
        self.assertEqual(assert_type(bucket.get(b"\xff").value, bytes | None), values["\udcff"])
        self.assertEqual({entry.key: entry.value for entry in bucket.get_many(ODD_KEYS)}, values)

    def test_update_merges_siblings(self) -> None:
        carts = db.bucket("py-carts", JSON, strict=True)
        carts.put("ada", ["tea"])
        carts.put("ada", ["milk"])
        self.assertRaises(dynamo.Conflict, lambda: carts.get("ada").value)
        self.assertRaises(dynamo.Conflict, carts.update, "ada", list)
        self.assertRaises(TypeError, carts.update, "ada", lambda cart: cart.append("jam"), union)
        self.assertRaises(dynamo.NotFound, carts.update, "bob", list)
        self.assertEqual(db.bucket("py-carts", JSON, merge=union, strict=True).get("ada").value, ["milk", "tea"])
        carts.update("ada", lambda cart: [*cart, "jam"], union)
        self.assertEqual(carts.get("ada").siblings, [["milk", "tea", "jam"]])

    def test_update_can_keep_the_expiry(self) -> None:
        for name in ("py-kept", ":py-kept"):
            counts = db.bucket(name, JSON, strict=True)
            counts.update("k", lambda count: count + 1, default=0, ttl=3600, keep_ttl=True)
            expiry = counts.get("k").expires_at
            self.assertIsNotNone(expiry)
            for ttl in (None, 60):
                counts.update("k", lambda count: count + 1, ttl=ttl, keep_ttl=True)
                self.assertEqual(counts.get("k").expires_at, expiry)
            for keep_ttl in (False, True):
                counts.update("k", lambda count: count + 1, keep_ttl=keep_ttl)
                self.assertIsNone(counts.get("k").expires_at)

    def test_an_undecodable_value_is_named_and_can_be_skipped(self) -> None:
        for key, value in {"a": "1", "b": "{", "c": "3", "d": "4"}.items():
            db.bucket("py-mixed", TEXT, strict=True).put(key, value)
        failing = db.bucket("py-mixed", JSON, strict=True)
        for read in (lambda: list(failing.entries()), lambda: failing.get_many(["a", "b"])):
            self.assertRaisesRegex(dynamo.Undecodable, "'b' in py-mixed", read)
        errors: list[dynamo.Undecodable] = []
        skipping = db.bucket("py-mixed", JSON, strict=True, on_undecodable=errors.append)
        self.assertEqual([entry.value for entry in skipping.entries(limit=2)], [1, 3])
        self.assertEqual([entry.value for entry in skipping.get_many(["b", "x", "d"])], [None, 4])
        self.assertEqual([(it.key, type(it.__cause__)) for it in errors], [("b", json.JSONDecodeError)] * 2)
        self.assertRaises(json.JSONDecodeError, skipping.get, "b")

    def test_renew_and_delete(self) -> None:
        logins = db.bucket("py-logins", TEXT, strict=True)
        logins.put("ada", "ü", ttl=3600)
        before = logins.get("ada")
        logins.renew("ada", timedelta(hours=3))
        after = logins.get("ada")
        assert before.expires_at and after.expires_at
        self.assertEqual((after.value, round((after.expires_at - before.expires_at) / timedelta(hours=1))), ("ü", 2))
        self.assertEqual(after.expiries, (after.expires_at,))
        logins.put("ada", "for ever")
        after = logins.get("ada")
        self.assertEqual(
            dict(zip(after.siblings, map(bool, after.expiries), strict=True)), {"ü": True, "for ever": False}
        )
        logins.delete("ada", context=after.context)
        self.assertFalse(logins.get("ada"))
        self.assertRaises(dynamo.NotFound, logins.renew, "ada", 1)

    def test_conditions(self) -> None:
        names = db.bucket(":py-names", TEXT)
        absent = names.get("ada")
        self.assertRaises(dynamo.ConditionFailed, names.put, "ada", "0", only_if="present")
        first = names.put("ada", "1", only_if="absent")
        self.assertGreater(names.put("ada", "2", only_if=first).fencing_token, first.fencing_token)
        for stale in (absent, first):
            self.assertRaises(dynamo.ConditionFailed, names.put, "ada", "3", only_if=stale)
        names.delete("ada", only_if=names.get_many(["ada"])[0])
        self.assertFalse(names.get("ada"))

    def test_ranges_and_multi_get(self) -> None:
        orders = db.bucket("py-orders", TEXT, strict=True)
        for key in ("a/2", "b/1", "a/1", "a/3"):
            orders.put(key, key.upper())
        self.assertEqual([assert_type(key, str) for key in orders.keys(start="a/2", below="b/1")], ["a/2", "a/3"])
        self.assertEqual([entry.value for entry in orders.entries("a/", order="desc", limit=2)], ["A/3", "A/2"])
        self.assertEqual([entry.value for entry in orders.get_many(["b/1", "c"] * 151)], ["B/1", None] * 151)

    def test_batches_of_any_size_report_each_outcome(self) -> None:
        bucket = db.bucket("py-batch", BYTES, strict=True)
        values = {key: key.encode(errors="replace") for key in [*ODD_KEYS, *map(str, range(1100))]}
        for _ in range(2):
            versions = bucket.put_many(values, ttl=3600, idempotency_key="batch")
        stored = bucket.get_many(values)
        self.assertEqual([entry.siblings for entry in stored], [[value] for value in values.values()])
        self.assertTrue(all(entry.expires_at for entry in stored))
        with self.assertRaises(dynamo.BatchFailed) as caught:
            bucket.put_many([("large", bytes(2**20 + 1)), dynamo.Put(ODD_KEYS[0], b"new", context=versions[0].context)])
        self.assertEqual({key: it.code for key, it in caught.exception.errors.items()}, {"large": "value-too-large"})
        self.assertEqual(bucket.get(ODD_KEYS[0]).siblings, [b"new"])
        bucket.delete_many(values)
        self.assertEqual(list(bucket.keys()), [])

    def test_batches_with_conditions(self) -> None:
        bucket = db.bucket(":py-batch", TEXT)
        first, second = bucket.put_many([dynamo.Put(key, "old", only_if="absent") for key in "ab"])
        self.assertEqual(first.etag, bucket.get("a").etag)
        bucket.put_many([dynamo.Put("a", "new", only_if="present")])
        with self.assertRaises(dynamo.BatchFailed) as caught:
            bucket.delete_many([dynamo.Delete("a", only_if=first), dynamo.Delete("b", only_if=second)])
        self.assertEqual([*map(type, caught.exception.results)], [dynamo.ConditionFailed, dynamo.Version])
        self.assertEqual([entry.value for entry in bucket.get_many(["a", "b"])], ["new", None])

    def test_pages_follow_their_cursors(self) -> None:
        bucket = db.bucket("py-pages", TEXT, strict=True)
        for key in ODD_KEYS:
            bucket.put(key, "v")
        for order in ("asc", "desc"):
            pages = [bucket.page(order=order, limit=3)]
            while cursor := pages[-1].cursor:
                self.assertRegex(cursor, r"^[\w-]+$")
                pages.append(bucket.page(order=order, limit=3, cursor=cursor))
            self.assertEqual([len(page.entries) for page in pages], [3, 3, 3, 1])
            self.assertEqual([it.key for page in pages for it in page.entries], list(bucket.keys(order=order)))
        self.assertEqual(assert_type(bucket.page("b").entries[0].value, str | None), "v")
        for cursor in ("", "a", "a b"):
            self.assertRaisesRegex(ValueError, "cursor", bucket.page, cursor=cursor)
        self.assertRaisesRegex(dynamo.NotApplied, "limit", bucket.page, limit=0)

    def test_configure_keeps_the_other_settings(self) -> None:
        bucket = db.bucket("py-settings", TEXT)
        bucket.configure(expiry_ms=5000)
        self.assertEqual(bucket.configure(profile="timestamp")["reconciliation"], "last-write-wins")
        bucket.configure(changes_ms=60_000)
        self.assertRaisesRegex(dynamo.NotApplied, "invalid-settings", bucket.configure, change_ms=1)
        found = bucket.settings()
        self.assertEqual([found["expiry_ms"], found["profile"], found["changes_ms"]], [5000, "timestamp", 60_000])
        self.assertEqual(db.typed("@:py-settings").configure(changes_ms=60_000)["changes_ms"], 60_000)

    def test_a_second_call_with_the_same_idempotency_key_changes_nothing(self) -> None:
        bucket, counter = db.bucket("py-once", TEXT, strict=True), db.typed("@py-once", strict=True).counter("k")
        for _ in range(3):
            bucket.put("k", "v", idempotency_key="order-1")
            self.assertEqual(counter.increment(5, ttl=3600, idempotency_key="order-1"), 5)
        self.assertEqual([bucket.get("k").siblings, counter.get()], [["v"], 5])
        self.assertRaisesRegex(dynamo.NotApplied, "request-id-reused", bucket.put, "k", "w", idempotency_key="order-1")
        for value in "xy":
            bucket.delete("k", idempotency_key="order-2")
            bucket.put("k", value)
        self.assertCountEqual(bucket.get("k").siblings, "xy")

    def test_discovery_finds_the_other_nodes(self) -> None:
        attempts: list[dynamo.Attempt] = []
        with Client(NODES[0], discover=True, on_attempt=attempts.append, **PATIENT) as client:
            bucket = client.bucket("py-discovery", TEXT)
            until(lambda: not bucket.get("k") and {it.node for it in attempts if not it.error} == set(NODES))

    def test_the_feed_reports_changes_and_its_own_loss(self) -> None:
        def retain(milliseconds: int | None) -> None:
            with httpx.Client(verify=TLS, headers={"Authorization": f"Bearer {TOKEN}"}, trust_env=False) as http:
                url, settings = "/v1/buckets/py-feed", {"changes_ms": milliseconds}
                until(lambda: http.put(NODES[0] + url, json=settings, timeout=60).is_success)
                until(lambda: len({http.get(node + url, timeout=60).text for node in NODES}) == 1)

        feed = db.bucket("py-feed", TEXT, strict=True)
        retain(3_600_000)
        cursor = feed.cursor()
        feed.put("a", "")
        feed.put("b", "")
        until(lambda: {key for page in feed.changes(cursor, follow=False) for key in page.keys} == {"a", "b"})
        until(lambda: set(next(feed.changes(cursor, prefix="b")).keys) == {"b"})
        retain(None)
        retain(3_600_000)
        self.assertRaises(dynamo.ChangesLost, next, feed.changes(cursor))

    def test_a_wrong_path_token_or_ca_is_an_error(self) -> None:
        with Client(f"{NODES[0]}/v1", **PATIENT) as wrong, self.assertRaisesRegex(dynamo.NotApplied, "not-found"):
            wrong.bucket("b", TEXT).get("k")
        with Client(NODES, token="x", ca=CA, timeout=60) as wrong, self.assertRaises(dynamo.NotApplied) as raised:
            wrong.bucket("b", TEXT).put("k", "v")
        self.assertEqual(raised.exception.code, "unauthorized")

        async def put_async() -> None:
            async with AsyncClient(NODES, timeout=60, retry_for=math.inf) as wrong:
                await wrong.bucket("b", TEXT).put("k", "v")

        with Client(NODES, timeout=60, retry_for=math.inf) as wrong:
            for put in (lambda: wrong.bucket("b", TEXT).put("k", "v"), lambda: asyncio.run(put_async())):
                with self.assertRaisesRegex(dynamo.NotApplied, "CERTIFICATE") as raised:
                    put()
                self.assertNotIsInstance(raised.exception, dynamo.Unavailable)

    def test_bad_arguments_are_rejected(self) -> None:
        for nodes in ([], [""], ["ftp://a"], ["a:port"], ["a?b"], [" a:1"], ["a/ "]):
            self.assertRaises(ValueError, Client, nodes)
        self.assertRaises(ValueError, Client, "a:1", ca=CA)
        self.assertRaises(ValueError, db.bucket, "@b", TEXT)
        self.assertRaises(ValueError, db.typed, "b")
        self.assertRaises(ValueError, db.lock, "b", "k")
        self.assertRaises(ValueError, db.bucket("b", TEXT).delete, "")
        self.assertRaises(ValueError, db.bucket("b", TEXT).put, "k", "v", context="a\nb")
        with self.assertRaises(TypeError):
            db.bucket("b", BYTES).put("k", 5)  # type: ignore[arg-type]

    def test_a_lost_response_applies_nothing_twice(self) -> None:
        network = FaultyNetwork(TLS)
        # The lost attempts have already run, so the retries need not wait for their deadlines.
        with patch("time.sleep"), Client(NODES, transport=network, **PATIENT) as lossy:
            counter = lossy.typed("@py-lost", strict=True).counter("k")
            network.lose_response_to = "POST"
            self.assertRaises(dynamo.OutcomeUnknown, counter.increment)
            self.assertEqual(counter.get(), 1)
            for name in ("py-lost", ":py-lost"):
                bucket = lossy.bucket(name, JSON, strict=True)
                for expected in (1, 2):
                    network.lose_response_to = "PUT"
                    with suppress(dynamo.OutcomeUnknown):
                        bucket.update("k", lambda count: count + 1, max, default=0)
                    self.assertEqual(set(bucket.get("k").siblings), {expected})

    def test_a_first_attempt_that_arrives_after_its_retry_is_refused(self) -> None:
        delayed: list[httpx.Request] = []

        def respond(request: httpx.Request) -> httpx.Response:
            if request.method == "PUT" and not delayed:
                delayed.append(request)
                raise httpx.ReadError("a proxy has closed the connection, but will forward the request")
            return network.handle_request(request)

        sessions = db.bucket("py-delayed", TEXT, strict=True)
        sessions.configure(profile="timestamp")
        with httpx.HTTPTransport(TLS) as network:
            with Client(NODES, token=TOKEN, retry_for=60, transport=httpx.MockTransport(respond)) as unlucky:
                unlucky.bucket("py-delayed", TEXT, strict=True).put("k", "old")
            sessions.put("k", "new", context=sessions.get("k").context)
            late = network.handle_request(delayed[0]).read()
        self.assertEqual(sessions.get("k").value, "new")
        self.assertIn(b"deadline-passed", late)


class Groups(unittest.TestCase):
    bank = db.bucket(":+py-bank", JSON)

    def values(self, *keys: str) -> list[Any]:
        return [entry.value for entry in self.bank.snapshot(keys)]

    def test_every_kind_of_bucket_can_be_grouped(self) -> None:
        keys = [f"a b+c/{key}" for key in ODD_KEYS]
        for name in ("+py-groups", ":+py-groups"):
            bucket = db.bucket(name, TEXT, strict=True)
            bucket.put_many(dict.fromkeys([*keys, "other/1"], "v"))
            self.assertEqual(bucket.update(keys[0], str.upper), "V")
            self.assertEqual(bucket.get(keys[0]).siblings, ["V"])
            self.assertCountEqual(bucket.keys("a b+c/"), keys)
            self.assertEqual(bucket.settings()["bucket"], name)
        for name in ("@+py-groups", "@:+py-groups"):
            typed = db.typed(name, strict=True)
            self.assertEqual([typed.counter(key).increment() for key in ("a/1", "a/1", "b/1")], [1, 2, 1])
            self.assertEqual([entry.value for entry in typed.entries("a/")], ["2"])
        with db.lock(":+py-groups", "locks/a") as lock:
            self.assertTrue(lock.held)

    def test_a_commit_applies_all_operations_or_none(self) -> None:
        keys = [f"all/{key}" for key in ODD_KEYS]
        versions = self.bank.commit(*(Put(key, 0, only_if="absent") for key in keys))
        entries = self.bank.snapshot(keys)
        self.assertEqual([(it.key, it.etag) for it in entries], [(key, it.etag) for key, it in zip(keys, versions)])
        a, b, c = keys[:3]
        with self.assertRaises(dynamo.ConditionFailed) as caught:
            self.bank.commit(Delete(a), Put(b, 1, only_if="absent"), Check(c, only_if=versions[0]))
        self.assertEqual([caught.exception.failed, self.values(a, b, c)], [[1, 2], [0, 0, 0]])
        self.assertEqual(self.bank.commit(Check(a, only_if="present"), Check(b, context=entries[1].context)), [])
        operations: list[Any] = [Delete(a, only_if=entries[0]), Check(c, only_if=versions[2]), Put(b, 1, ttl=3600)]
        (first,), (second,) = (self.bank.commit(*operations, idempotency_key="all") for _ in range(2))
        stored = self.bank.get(b)
        self.assertEqual([first.etag, second.etag, bool(stored.expires_at)], [stored.etag, stored.etag, True])
        self.assertEqual(self.values(a, b, c), [None, 1, 0])

    def test_a_bad_commit_or_snapshot_is_refused(self) -> None:
        many = [f"bad/{index}" for index in range(33)]
        commits: list[tuple[str, list[Any]]] = [
            ("repeats", [Delete(b"bad/a")]),
            ("group", [Put("other/a", 1)]),
            ("32", [*map(Delete, many[1:])]),
            ("condition", [Check("bad/b")]),
            ("too-large", [Put(key, "x" * 600_000) for key in many[:2]]),
            ("too-large", [Put(key, "x" * 600_000) for key in many[2:]]),
        ]
        for message, operations in commits:
            self.assertRaisesRegex(dynamo.NotApplied, message, self.bank.commit, Put("bad/a", 1), *operations)
        self.assertRaisesRegex(dynamo.NotApplied, "32", self.bank.snapshot, many)
        self.assertRaisesRegex(dynamo.NotApplied, "group", self.bank.snapshot, ["bad/a", "other/a"])
        self.assertEqual(list(self.bank.keys("bad/")), [])

    def test_transact_runs_again_if_a_key_that_it_only_read_has_changed(self) -> None:
        rivals: list[Any] = [Put("read/rate", 3), Put("read/bonus", None)]
        seen = []

        def change(now: dict[str, Any]) -> list[Put[int] | Delete]:
            seen.append(now)
            if rivals:
                self.bank.commit(rivals.pop())
            return [Put("read/total", now["read/rate"], ttl=3600), Delete("read/old"), Delete("read/never")]

        self.bank.commit(Put("read/rate", 2), Put("read/old", 0))
        self.bank.transact(["read/rate", "read/bonus", "read/old", "read/never"], change)
        self.assertEqual([(it["read/rate"], "read/bonus" in it) for it in seen], [(2, False), (2, True), (3, True)])
        self.assertEqual(self.values("read/total", "read/old"), [3, None])
        with self.assertRaisesRegex(dynamo.ConditionFailed, "'read/total' already has a value"):
            self.bank.transact(["read/rate"], lambda _: {"read/rate": 0, "read/total": 0})
        self.assertEqual(self.values("read/rate", "read/total"), [3, 3])

    def test_transact_keeps_expiries(self) -> None:
        keys = ["kept/hold", "kept/count"]
        self.bank.commit(Put(keys[0], 1, ttl=3600), Put(keys[1], 1))
        before = [it.expires_at for it in self.bank.snapshot(keys)]
        self.bank.transact(keys, lambda now: now)
        self.assertEqual([it.expires_at for it in self.bank.snapshot(keys)], before)

    def test_a_lost_response_commits_nothing_twice(self) -> None:
        network = FaultyNetwork(TLS)
        pay = Mock(side_effect=lambda now: {"lost/a": now.get("lost/a", 0) - 1, "lost/b": now.get("lost/b", 0) + 1})
        with Client(NODES, transport=network, **PATIENT) as lossy:
            bank = lossy.bucket(":+py-bank", JSON)
            network.lose_response_to = "/v1/commit/:+py-bank"
            # Both keys are absent, so no version protects a second attempt.
            self.assertRaises(dynamo.OutcomeUnknown, bank.transact, ["lost/a", "lost/b"], pay)
            network.lose_response_to = "/v1/commit/:+py-bank"
            bank.transact(["lost/a", "lost/b"], pay)
        self.assertEqual([network.lose_response_to, pay.call_count, self.values("lost/a", "lost/b")], ["", 2, [-2, 2]])


class TypedValues(unittest.TestCase):
    shop = db.typed("@py-shop", strict=True)

    def test_counter(self) -> None:
        visits = self.shop.counter("visits")
        self.assertEqual([visits.get(), visits.increment(), visits.increment(2**60)], [0, 1, 2**60 + 1])
        self.assertRaisesRegex(dynamo.NotApplied, "command-refused", self.shop.set("visits").members)
        self.assertEqual([visits.expire(3600), visits.clear(), visits.clear()], [True, True, False])
        self.assertEqual(self.shop.run("visits", {"op": "increment"}, {"op": "get"}), [1, "1"])

    def test_updates_with_an_expiry_and_multi_get(self) -> None:
        shop = db.typed("@py-expiring", strict=True)
        shop.counter("a").increment(ttl=3600, keep_ttl=True)
        shop.set("b").add("x", ttl=3600)
        shop.hash("c").set({"x": "y"}, ttl=3600)
        shop.hash("d").increment("x", ttl=3600)
        shop.sorted_set("e").add({"x": math.inf}, ttl=3600)
        shop.sorted_set("f").increment("x", ttl=3600)
        *found, absent = shop.get_many(list("abcdefg"))
        values = ["1", {"x"}, {"x": "y"}, {"x": "1"}, [("x", math.inf)], [("x", 1)]]
        self.assertEqual([entry.value for entry in found if entry and entry.expires_at], values)
        self.assertEqual([bool(absent), absent.key, absent.value], [False, "g", None])
        self.assertEqual([list(shop.entries()), shop.page().entries], [found, found])
        for keep_ttl in (True, False):
            shop.counter("a").increment(ttl=60, keep_ttl=keep_ttl)
            self.assertEqual(shop.get_many(["a"])[0].expires_at == found[0].expires_at, keep_ttl)
        shop.delete_many(list("bcdefg"))
        self.assertEqual(list(shop.keys()), ["a"])

    def test_set(self) -> None:
        tags = self.shop.set("tags")
        self.assertEqual([tags.members(), tags.add("a", "b", b"\xff"), tags.remove("b", "c")], [set(), 3, 1])
        self.assertEqual([tags.members(), tags.size()], [{"a", "\udcff"}, 2])
        self.assertEqual([tags.contains("a"), tags.contains("b")], [True, False])

    def test_hash(self) -> None:
        user = self.shop.hash("user")
        self.assertEqual([user.set({"base64": "Ada", "\udcff": ""}), user.increment("visits", 3)], [2, 3])
        self.assertEqual(user.fields(), {"base64": "Ada", "\udcff": "", "visits": "3"})
        self.assertEqual([user.remove("\udcff", "visits"), user.fields()], [2, {"base64": "Ada"}])
        self.assertEqual([user.get("base64"), user.get("visits")], ["Ada", None])

    def test_trim(self) -> None:
        board = self.shop.sorted_set("trimmed")
        board.add({"a": 1, "b": 2, "c": 3, "d": 4, "e": 5})
        self.assertEqual([board.trim(9), board.trim(5), board.trim(3), board.trim(2, lowest=True)], [0, 0, 2, 1])
        self.assertRaises(ValueError, board.trim, -1)
        self.assertEqual([board.range(), board.trim(0)], [[("c", 3), ("d", 4)], 2])

    def test_sorted_set(self) -> None:
        board = self.shop.sorted_set("board")
        self.assertEqual([board.add({"a": 1, "b": 2, "c": math.inf}), board.increment("a", 1.5)], [3, 2.5])
        self.assertEqual(board.range(reverse=True, limit=2), [("c", math.inf), ("a", 2.5)])
        self.assertEqual([board.range(0, 2), board.rank("a"), board.score("a")], [[("b", 2)], 1, 2.5])
        self.assertEqual([board.remove("a"), board.rank("a"), board.score("a")], [1, None, None])


class Locks(unittest.TestCase):
    keys = db.bucket(":py-locks", TEXT)

    def test_a_lock_excludes_renews_and_releases_despite_lost_responses(self) -> None:
        network = FaultyNetwork(TLS)
        network.lose_response_to = "PUT"
        lossy = Client(NODES, transport=network, **PATIENT)
        skipped = 0
        clock = patch("dynamo_client._lock.monotonic", lambda: time.monotonic() + skipped)

        def await_renewals() -> None:
            """Of three renewals, the second has both started and ended during the wait."""
            goal = network.renewals + 3
            until(lambda: network.renewals >= goal)

        with clock, lossy, lossy.lock(":py-locks", "a", ttl=600, wait=120, renew_every=0.05) as lock:
            with self.assertRaises(dynamo.LockTimeout), db.lock(":py-locks", "a", wait=0):
                self.fail("two holders")
            network.lose_response_to = "PATCH"
            await_renewals()
            for _ in range(2):  # The holder's clock passes the first TTL.
                skipped += 400
                await_renewals()
        self.assertFalse(lock.held or self.keys.get("a"))
        with self.assertRaises(KeyError), db.lock(":py-locks", "a"):
            raise KeyError
        self.assertFalse(self.keys.get("a"))

    def test_fencing_rejects_a_former_holder(self) -> None:
        resource = db.bucket(":py-resource", JSON)

        def write(lock: dynamo.Lock) -> bool:
            highest: int = resource.update("k", lambda seen: max(seen, lock.fencing_token), default=0)
            return highest == lock.fencing_token

        network = FaultyNetwork(TLS)
        isolated = Client(NODES, transport=network, **PATIENT)
        with isolated, self.assertRaises(dynamo.LockLost), isolated.lock(":py-locks", "b", ttl=1) as former:
            network.is_down = True
            accepted = [write(former)]
            with db.lock(":py-locks", "b", ttl=600) as current:
                until(lambda: not former.held)
                network.is_down = False
                accepted += [write(current), write(former)]
        self.assertEqual(accepted, [True, True, False])

    def test_a_replaced_lock_is_reported_and_left_alone(self) -> None:
        with self.assertRaises(dynamo.LockLost), db.lock(":py-locks", "c", ttl=600, renew_every=0.05) as lock:
            self.keys.put("c", "other")
            until(lambda: not lock.held)
        with self.assertRaises(dynamo.LockLost), db.lock(":py-locks", "d", ttl=600):
            self.keys.put("d", "other")
        self.assertEqual([self.keys.get(key).value for key in "cd"], ["other", "other"])


class Asyncio(unittest.IsolatedAsyncioTestCase):
    async def test_concurrent_updates_iterators_and_typed_values(self) -> None:
        async with AsyncClient(NODES, **PATIENT) as client:
            bucket = client.bucket(":py-async", TEXT)
            await asyncio.gather(*(bucket.update("k", lambda text: text + "x", default="") for _ in range(5)))
            self.assertEqual(assert_type((await bucket.get("k")).value, str | None), "xxxxx")
            typed = client.typed("@py-async", strict=True)
            self.assertEqual(assert_type(await typed.counter("k").increment(), int), 1)
            self.assertEqual([key async for key in typed.keys(order="ring")], ["k"])

    async def test_concurrent_transactions(self) -> None:
        def append(now: dict[str, int]) -> dict[str, int]:
            return {"log/length": now["log/length"] + 1, f"log/{now['log/length']}": 0}

        async with AsyncClient(NODES, **PATIENT) as client:
            bucket = client.bucket(":+py-async", JSON)
            await bucket.commit(Put("log/length", 0))
            results = await asyncio.gather(*(bucket.transact(["log/length"], append) for _ in range(5)))
            self.assertCountEqual([assert_type(it["log/length"], int) for it in results], range(1, 6))
            entries = await bucket.snapshot(f"log/{index}" for index in range(6))
            self.assertEqual([entry.value for entry in entries], [0, 0, 0, 0, 0, None])

    async def test_batches(self) -> None:
        async with AsyncClient(NODES, **PATIENT) as client:
            bucket = client.bucket("py-async-batch", TEXT, strict=True)
            await bucket.put_many({"a": "1", "b": "2"})
            await bucket.delete_many(["a"])
            self.assertEqual([entry.value for entry in await bucket.get_many(["a", "b"])], [None, "2"])

    async def test_a_lock_is_renewed_and_cancellation_releases_it(self) -> None:
        async def work() -> None:
            async with client.lock(":py-locks", "e", ttl=600, renew_every=0.05) as lock:
                await asyncio.to_thread(until, lambda: Locks.keys.get("e").fencing_token > lock.fencing_token)
                task.cancel()
                await asyncio.Future()

        async with AsyncClient(NODES, **PATIENT) as client:
            task = asyncio.create_task(work())
            with self.assertRaises(asyncio.CancelledError):
                await task
        self.assertFalse(Locks.keys.get("e"))
