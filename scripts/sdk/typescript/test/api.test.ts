// Every feature, on healthy nodes.

import { deepEqual, equal, fail, match, ok, rejects, throws } from "node:assert/strict";
import { test } from "node:test";
import * as dynamo from "dynamo-client";
import { bytes, Client, json, text } from "dynamo-client";
import { all, nodes, patient, run, strict, token, union, until } from "./real-nodes.js";

const HOUR = 3_600_000;
const db = new Client(
  nodes.map((node) => `${node}/`),
  patient,
);
const shop = db.typed("@ts-shop", strict);
const locks = db.bucket(":ts-locks", text);
const bank = db.bucket(":+ts-bank", json());
const values = <T>(entries: dynamo.Entry<T>[]) => entries.map((entry) => entry.value);

class FaultyNetwork {
  isDown = false;
  renewals = 0;
  /** A method, or a path. */
  loseResponseTo = "";
  readonly db = new Client(nodes, { ...patient, fetch: (url, init) => this.#fetch(url, init) });

  async #fetch(url: string, init: RequestInit): Promise<Response> {
    if (this.isDown) throw new Error("the network is down");
    // With a deadline, each lost response would cost the whole of the patient timeout.
    const headers = new Headers(init.headers);
    headers.delete("Dynamo-Deadline");
    const response = await fetch(url, { ...init, headers });
    if (init.method === "PATCH" && response.ok) this.renewals++;
    const isLost = [init.method, new URL(url).pathname].includes(this.loseResponseTo);
    if (!(isLost && response.ok)) return response;
    this.loseResponseTo = "";
    throw new Error("the response is lost");
  }
}

test("an index finds old and new values page by page", async () => {
  const users = db.bucket("ts-users", text, strict);
  const keys = (entries: dynamo.Entry<string>[]) => entries.map((entry) => entry.key);
  await users.put("ada", '{"city":"Oslo","age":36}');
  await users.createIndex("by-city", ["city", "age"]);
  await users.put("bob", '{"city":"Oslo","age":17}');
  await users.put("eve", `{"city":"Oslo","age":${2n ** 60n + 1n}}`);
  deepEqual(await users.indexes(), [{ name: "by-city", fields: ["city", "age"] }]);
  const adults = await all(users.find("by-city", { equal: ["Oslo"], from: 18 }));
  deepEqual(keys(adults), ["ada", "eve"]);
  deepEqual(adults[0]?.term, ["Oslo", 36]);
  deepEqual(adults[1]?.term, ["Oslo", 2n ** 60n + 1n]);
  deepEqual(keys(await all(users.find("by-city", { equal: ["Oslo", 2n ** 60n + 1n] }))), ["eve"]);
  const search = { prefix: "O", order: "desc", limit: 2 } as const;
  const first = await users.findPage("by-city", search);
  const second = await users.findPage("by-city", { ...search, cursor: first.cursor });
  deepEqual(keys([...first.entries, ...second.entries]), ["eve", "ada", "bob"]);
  equal(second.cursor, undefined);
  await rejects(users.createIndex("by-city", ["city"]), { code: "index-exists" });
  await rejects(all(users.find("by-city", { from: Number.NaN })), TypeError);
  await users.dropIndex("by-city");
});

test("odd keys and binary values round-trip", async () => {
  const bucket = db.bucket("ts-keys", bytes, strict);
  const keys = ["a/../b", "b", "%2e", "%2F", "/", "a b+c?d#e&f", "ключ 💀", "\0\n", "\udcff"];
  const stored = keys.map((_, index) => new Uint8Array(256 * index).map((_, at) => at));
  await Promise.all(keys.map((key, index) => bucket.put(key, stored[index] ?? fail())));
  deepEqual(values(await Promise.all(keys.map((key) => bucket.get(key)))), stored);
  deepEqual(new Set(await all(bucket.keys({ order: "ring", prefix: "" }))), new Set(keys));
  deepEqual((await bucket.get(Uint8Array.of(255))).value, stored.at(-1));
  for (const key of ["", ".", ".."]) await rejects(bucket.delete(key), /cannot be a key/);
  deepEqual(values(await bucket.getMany(keys)), stored);
});

test("update merges siblings", async () => {
  const carts = db.bucket("ts-carts", json<string[]>(), strict);
  const addJam = (cart: string[] = []) => [...cart, "jam"];
  await carts.put("ada", ["tea"]);
  await carts.put("ada", ["milk"]);
  await rejects(async () => (await carts.get("ada")).value, dynamo.ConflictError);
  await rejects(carts.update("ada", addJam), dynamo.ConflictError);
  const merging = db.bucket("ts-carts", json<string[]>(), { ...strict, merge: union });
  deepEqual((await merging.get("ada")).value, ["milk", "tea"]);
  await carts.update("ada", addJam, union);
  deepEqual((await carts.get("ada")).siblings, [["milk", "tea", "jam"]]);
});

test("renew and delete", async () => {
  const logins = db.bucket("ts-logins", text, strict);
  await logins.put("ada", "\ufeffü", { ttlMs: HOUR });
  const before = await logins.get("ada");
  await logins.renew("ada", 3 * HOUR);
  const { value, expiresAt, expiries, context } = await logins.get("ada");
  deepEqual(expiries, [expiresAt]);
  equal(value, "\ufeffü");
  equal(Math.round((Number(expiresAt) - Number(before.expiresAt)) / HOUR), 2);
  await logins.delete("ada", { context });
  equal((await logins.get("ada")).value, undefined);
  await rejects(logins.renew("ada", 1000), dynamo.NotFoundError);
});

test("conditions and concurrent updates", async () => {
  const names = db.bucket(":ts-names", text);
  const absent = await names.get("ada");
  await rejects(names.put("ada", "0", { onlyIf: "present" }), dynamo.ConditionFailedError);
  const first = await names.put("ada", "1", { onlyIf: "absent" });
  ok((await names.put("ada", "2", { onlyIf: first })).fencingToken > first.fencingToken);
  for (const onlyIf of [absent, first]) {
    await rejects(names.put("ada", "3", { onlyIf }), dynamo.ConditionFailedError);
  }
  await names.delete("ada", { onlyIf: (await names.getMany(["ada"]))[0] ?? fail() });
  await Promise.all([..."xxxxx"].map((x) => names.update("ada", async (old = "") => old + x)));
  equal((await names.get("ada")).value, "xxxxx");
});

test("ranges and multi-get", async () => {
  const orders = db.bucket("ts-orders", text, strict);
  for (const key of ["a/2", "b/1", "a/1", "a/3"]) await orders.put(key, key.toUpperCase());
  deepEqual(await all(orders.keys({ from: "a/2", below: "b/1" })), ["a/2", "a/3"]);
  const latest = await all(orders.entries({ prefix: "a/", order: "desc", limit: 2 }));
  deepEqual(values(latest), ["A/3", "A/2"]);
  const many = await orders.getMany(Array(151).fill(["b/1", "c"]).flat());
  deepEqual(values(many), Array(151).fill(["B/1", undefined]).flat());
});

test("batches of any size report each outcome", async () => {
  const bucket = db.bucket("ts-batch", text, strict);
  const keys = [".", "\udcff", ...Array.from({ length: 1100 }, (_, index) => `${index}`)];
  const entries = new Map(keys.map((key, index) => [key, `${index}`]));
  const options = { ttlMs: HOUR, idempotencyKey: "batch" };
  await bucket.putMany(entries, options);
  const [first] = await bucket.putMany(entries, options);
  const stored = await bucket.getMany(keys);
  deepEqual(values(stored), [...entries.values()]);
  ok(stored.every((entry) => entry.expiresAt));
  const error = await bucket
    .putMany([
      ["large", "x".repeat(2 ** 20 + 1)],
      [".", "new", { context: first?.context }],
    ])
    .catch((error) => error);
  deepEqual([error.errors.size, error.errors.get("large").code], [1, "value-too-large"]);
  deepEqual(values(await bucket.getMany(["."])), ["new"]);
  await bucket.deleteMany(entries.keys());
  deepEqual(await all(bucket.keys()), []);
});

test("batches with conditions", async () => {
  const bucket = db.bucket(":ts-batch", text);
  const [first, second] = await bucket.putMany(
    ["a", "b"].map((key) => [key, "old", { onlyIf: "absent" }] as const),
  );
  equal(first?.etag, (await bucket.get("a")).etag);
  await bucket.putMany([["a", "new", { onlyIf: "present" }]]);
  const error = await bucket
    .deleteMany([
      ["a", { onlyIf: first }],
      ["b", { onlyIf: second }],
    ])
    .catch((error) => error);
  ok(error instanceof dynamo.BatchFailedError);
  ok(error.results[0] instanceof dynamo.ConditionFailedError);
  deepEqual(values(await bucket.getMany(["a", "b"])), ["new", undefined]);
});

test("the feed reports changes and its own loss", async () => {
  const headers = { Authorization: `Bearer ${token}` };
  const settings = (node: string, init = {}) =>
    fetch(`${node}/v1/buckets/ts-feed`, { ...init, headers });
  async function retain(changes_ms: number | null) {
    const put = { method: "PUT", body: JSON.stringify({ changes_ms }) };
    await until(async () => (await settings(nodes[0], put)).ok);
    const read = async (node: string) => (await settings(node)).text();
    await until(async () => new Set(await Promise.all(nodes.map(read))).size === 1);
  }
  const feed = db.bucket("ts-feed", text, strict);
  await retain(HOUR);
  const cursor = await feed.cursor();
  await feed.put("a", "");
  await feed.put("b", "");
  await until(async () => {
    const pages = await all(feed.changes(cursor, { follow: false }));
    return union(pages.map((page) => page.keys)).join() === "a,b";
  });
  await until(
    async () => (await feed.changes(cursor, { prefix: "b" }).next()).value?.keys[0] === "b",
  );
  const signal = AbortSignal.timeout(50);
  await rejects(all(feed.changes(cursor, { signal })), (error) => error === signal.reason);
  await retain(null);
  await retain(HOUR);
  await rejects(feed.changes(cursor).next(), dynamo.ChangesLostError);
});

test("configure keeps the other settings, and its feed works immediately", async () => {
  for (const bucket of [
    db.bucket("ts-conf", text),
    db.bucket(":ts-conf", text),
    db.typed("@ts-conf"),
  ]) {
    equal((await bucket.settings()).changes_ms, undefined);
    await bucket.configure({ changes_ms: HOUR });
    for (const _ of nodes) ok(await bucket.cursor());
  }
  const bucket = db.bucket("ts-conf", text);
  await bucket.configure({ expiry_ms: HOUR, w: 3 });
  equal((await bucket.configure({ r: 1, w: undefined })).w, 3);
  await bucket.configure({ profile: "timestamp" });
  const { reconciliation, w, expiry_ms, changes_ms } = await bucket.settings();
  deepEqual([reconciliation, w, expiry_ms, changes_ms], ["last-write-wins", 2, HOUR, HOUR]);
  await rejects(bucket.configure({ w: 9 }), { code: "invalid-settings" });
});

test("pages continue from a cursor that has been in a URL", async () => {
  const bucket = db.bucket("ts-pages", text, strict);
  const keys = ["a b", "a%20", "a+b", "a/é", "a\udcff"];
  for (const key of [...keys, "b"]) await bucket.put(key, "v");
  for (const order of ["asc", "desc"] as const) {
    const pages: string[][] = [];
    let cursor: string | null = null;
    do {
      const page: dynamo.Page<dynamo.Entry<string>> = await bucket.page({
        prefix: "a",
        order,
        limit: 2,
        cursor,
      });
      pages.push(page.entries.map((entry) => entry.key));
      cursor = new URLSearchParams(page.cursor && `cursor=${page.cursor}`).get("cursor");
    } while (cursor);
    deepEqual(pages, [keys.slice(0, 2), keys.slice(2, 4), keys.slice(4)]);
    keys.reverse();
  }
});

test("an undecodable value is named, and can be skipped", async () => {
  const raw = db.bucket("ts-broken", text, strict);
  for (const [key, value] of Object.entries({ a: "1", b: "{", c: "3" })) await raw.put(key, value);
  const failing = db.bucket("ts-broken", json(), strict);
  for (const read of [() => all(failing.entries()), () => failing.getMany(["a", "b"])]) {
    await rejects(read, { name: "UndecodableError", key: "b", message: /decode b: SyntaxError/ });
  }
  const skipped: string[] = [];
  const onUndecodable = ({ key }: dynamo.UndecodableError) => skipped.push(key);
  const skipping = db.bucket("ts-broken", json(), { ...strict, onUndecodable });
  deepEqual(values(await all(skipping.entries())), [1, 3]);
  deepEqual(values(await skipping.getMany(["a", "b", "c"])), [1, 3]);
  deepEqual(values((await skipping.page()).entries), [1, 3]);
  deepEqual(skipped, ["b", "b", "b"]);
});

test("update can keep an expiry", async () => {
  await db.bucket("ts-keep", text).configure({ expiry_ms: 9 * HOUR });
  for (const name of ["ts-keep", ":ts-keep"]) {
    const bucket = db.bucket(name, text, strict);
    await bucket.update("k", () => "1", { ttlMs: HOUR, keepTtl: true });
    const { expiresAt = fail() } = await bucket.get("k");
    await bucket.update("k", () => "2", { ttlMs: 2 * HOUR, keepTtl: true });
    await bucket.update("k", () => "3", { keepTtl: true });
    const entry = await bucket.get("k");
    deepEqual([entry.value, entry.expiresAt], ["3", expiresAt]);
  }
});

test("a call with the same idempotency key is applied once", async () => {
  const bucket = db.bucket("ts-once", text, strict);
  for (const _ of nodes) {
    await bucket.put("k", "v", { idempotencyKey: "put" });
    equal(await shop.counter("once").increment(5, { idempotencyKey: "a", ttlMs: HOUR }), 5);
    deepEqual(await shop.run("once/run", { op: "increment" }, { idempotencyKey: "b" }), [1]);
  }
  deepEqual((await bucket.get("k")).siblings, ["v"]);
  await rejects(bucket.put("k", "w", { idempotencyKey: "put" }), { code: "request-id-reused" });
});

test("typed changes set an expiry, and many typed keys are read together", async () => {
  const bucket = db.typed("@ts-many", strict);
  const ttl = { ttlMs: HOUR };
  await bucket.counter("a").increment(1, ttl);
  await bucket.set("b").add("x", "y", ttl);
  await bucket.hash("c").set({ f: "v" }, ttl);
  await bucket.sortedSet("d").add({ m: Infinity }, ttl);
  await bucket.hash("c").increment("n", 2, { ttlMs: 5 * HOUR, keepTtl: true });
  await bucket.sortedSet("d").increment("n", 2, { ttlMs: 5 * HOUR });
  const entries = await bucket.getMany([..."abcde"]);
  const hours = (it: dynamo.TypedEntry) =>
    it.expiresAt && Math.round((+it.expiresAt - Date.now()) / HOUR);
  deepEqual(
    entries.map((it) => [it.key, it.type, it.value, hours(it)]),
    [
      ["a", "string", "1", 1],
      ["b", "set", new Set("xy"), 1],
      ["c", "hash", new Map(Object.entries({ f: "v", n: "2" })), 1],
      ["d", "sorted-set", Object.entries({ n: 2, m: Infinity }), 5],
      ["e", undefined, undefined, undefined],
    ],
  );
  deepEqual(await all(bucket.entries()), entries.slice(0, 4));
  await bucket.deleteMany([..."bcde"]);
  deepEqual(await all(bucket.keys()), ["a"]);
});

test("discovery finds the other nodes", async () => {
  const used = new Set<string>();
  const onAttempt = ({ node, error }: dynamo.Attempt) => error ?? used.add(node);
  const bucket = new Client(nodes[0], { ...patient, discover: true, onAttempt }).bucket("b", text);
  await until(() => bucket.get("k").then(() => used.size === 3));
  deepEqual(used, new Set(nodes));
});

test("a wrong path, token or CA is an error", async () => {
  const wrongPath = new Client(`${nodes[0]}/v1`, patient).bucket("b", text);
  await rejects(wrongPath.get("k"), { name: "NotAppliedError", code: "not-found" });
  const wrongToken = new Client(nodes, { ...patient, token: "x" }).bucket("b", text);
  await rejects(wrongToken.put("k", "v"), { name: "NotAppliedError", code: "unauthorized" });
  const program = `import("dynamo-client").then(({ Client, text }) =>
    new Client(${JSON.stringify(nodes)}, { timeoutMs: 60000, retryForMs: Infinity })
      .bucket("b", text).put("k", "v"))`;
  await rejects(
    run(process.execPath, ["-e", program], { env: {}, timeout: 120_000 }),
    /NotAppliedError: .*certificate/,
  );
});

test("a node refuses an attempt that arrives after its retry", async () => {
  let late: (() => Promise<Response>) | undefined;
  async function delayFirstPut(url: string, init: RequestInit): Promise<Response> {
    if (late || init.method !== "PUT") return fetch(url, init);
    late = () => fetch(url, { ...init, signal: null });
    throw new Error("the connection broke");
  }
  const options = { ...patient, timeoutMs: 2000, fetch: delayFirstPut };
  await new Client(nodes, options).bucket("ts-late", text).put("k", "v");
  match(await (await (late ?? fail())()).text(), /deadline-passed/);
});

test("bad arguments are rejected", async () => {
  for (const bad of [[], "", "ftp://a", "a:port", "a?b"]) throws(() => new Client(bad), TypeError);
  throws(() => db.bucket("@b", text), TypeError);
  throws(() => db.typed("b"), TypeError);
  await rejects(
    db.lock("b", "k", () => fail()),
    TypeError,
  );
  await rejects(db.bucket("b", text).put("\ud800", "v"), TypeError);
  await rejects(db.bucket("b", text).put("k", "v", { context: "a\nb" }), TypeError);
  for (const lossy of [undefined, NaN, [new Set([1])]]) {
    await rejects(db.bucket("b", json()).put("k", lossy), TypeError);
  }
  // @ts-expect-error: the codec decides the type of the values.
  await rejects(db.bucket("b", bytes).put("k", 5), TypeError);
});

test("a lost response applies nothing twice", async () => {
  const network = new FaultyNetwork();
  const counter = network.db.typed("@ts-lost", strict).counter("k");
  network.loseResponseTo = "POST";
  await rejects(counter.increment(), dynamo.OutcomeUnknownError);
  equal(await counter.get(), 1);
  for (const name of ["ts-lost", ":ts-lost"]) {
    const merge = (counts: number[]) => Math.max(...counts);
    const bucket = network.db.bucket(name, json<number>(), { ...strict, merge });
    for (const expected of [1, 2]) {
      network.loseResponseTo = "PUT";
      await bucket
        .update("k", (count = 0) => count + 1)
        .catch((error) => ok(error instanceof dynamo.OutcomeUnknownError, error));
      deepEqual(new Set((await bucket.get("k")).siblings), new Set([expected]));
    }
  }
});

test("every kind of bucket can be grouped", async () => {
  const keys = ["a b+c/", "a b+c/../b", "a b+c/\udcff"];
  for (const name of ["+ts-groups", ":+ts-groups"]) {
    const bucket = db.bucket(name, text, strict);
    await bucket.putMany([...keys, "other/1"].map((key) => [key, "v"] as const));
    await bucket.update("a b+c/", (old) => `${old}!`);
    deepEqual((await bucket.get("a b+c/")).siblings, ["v!"]);
    deepEqual(await all(bucket.keys({ prefix: "a b+c/" })), keys);
    equal((await bucket.settings()).bucket, name);
  }
  for (const name of ["@+ts-groups", "@:+ts-groups"]) {
    const typed = db.typed(name, strict);
    for (const key of ["a/1", "a/1", "b/1"]) await typed.counter(key).increment();
    deepEqual(
      (await all(typed.entries({ prefix: "a/" }))).map((entry) => entry.value),
      ["2"],
    );
  }
  ok(await db.lock(":+ts-groups", "locks/a", (lock) => lock.fencingToken));
});

test("a commit applies all operations or none", async () => {
  const keys = ["all/.", "all/\udcff", "all"] as const;
  const [a, b, c] = keys;
  const versions = await bank.commit(
    keys.map((key) => ({ op: "put", key, value: 0, onlyIf: "absent" })),
  );
  const entries = await bank.snapshot(keys);
  deepEqual(
    entries.map((it) => [it.key, it.etag]),
    versions.map((it, index) => [keys[index], it.etag]),
  );
  const rejected = bank.commit([
    { op: "delete", key: a },
    { op: "put", key: b, value: 1, onlyIf: "absent" },
    { op: "check", key: c, onlyIf: versions[0] },
  ]);
  await rejects(rejected, { name: "ConditionFailedError", failed: [1, 2] });
  deepEqual(values(await bank.snapshot(keys)), [0, 0, 0]);
  deepEqual(await bank.commit([{ op: "check", key: b, context: entries[1]?.context }]), []);
  const operations: dynamo.CommitOperation<number>[] = [
    { op: "delete", key: a, onlyIf: entries[0] },
    { op: "check", key: c, onlyIf: versions[2] },
    { op: "put", key: b, value: 1, ttlMs: HOUR },
  ];
  const [first] = await bank.commit(operations, { idempotencyKey: "all" });
  deepEqual(await bank.commit(operations, { idempotencyKey: "all" }), [first]);
  const stored = await bank.get(b);
  ok(stored.expiresAt && stored.etag === first?.etag);
  deepEqual(values(await bank.snapshot(keys)), [undefined, 1, 0]);
});

test("a bad commit or snapshot is refused", async () => {
  const many = Array.from({ length: 33 }, (_, index) => `bad/${index}`);
  const put = (key: string, value = "") => ({ op: "put", key, value }) as const;
  const large = many.map((key) => put(key, "x".repeat(600_000)));
  for (const [message, operations] of [
    [/repeats/, [put("bad/a")]],
    [/group/, [put("other/a")]],
    [/32/, many.slice(1).map((key) => put(key))],
    [/condition/, [{ op: "check", key: "bad/b" }]],
    [/too-large/, large.slice(0, 2)],
    [/too-large/, large.slice(2)],
  ] as const) {
    await rejects(bank.commit([put("bad/a"), ...operations]), { name: "NotAppliedError", message });
  }
  await rejects(bank.snapshot(many), /NotAppliedError: .*32/);
  await rejects(bank.snapshot(["bad/a", "other/a"]), /NotAppliedError: .*group/);
  deepEqual(await all(bank.keys({ prefix: "bad/" })), []);
});

test("transact runs again if a key that it only read has changed", async () => {
  const rivals = Object.entries({ "read/rate": 3, "read/bonus": null });
  const seen: unknown[] = [];
  await bank.putMany({ "read/rate": 2, "read/old": 0 });
  await bank.transact(["read/rate", "read/bonus", "read/old", "read/never"], async (now) => {
    seen.push([now["read/rate"], now["read/bonus"]]);
    await bank.putMany(rivals.splice(-1));
    return [
      { op: "put", key: "read/total", value: now["read/rate"], ttlMs: HOUR },
      { op: "delete", key: "read/old" },
      { op: "delete", key: "read/never" },
    ];
  });
  deepEqual(seen, [
    [2, undefined],
    [2, null],
    [3, null],
  ]);
  const replacing = bank.transact(["read/rate"], () => ({ "read/rate": 0, "read/total": 0 }));
  await rejects(replacing, /ConditionFailedError: read\/total already has a value/);
  deepEqual(values(await bank.snapshot(["read/rate", "read/total", "read/old"])), [
    3,
    3,
    undefined,
  ]);
});

test("concurrent transactions create different keys", async () => {
  const log = db.bucket(":+ts-bank", json<number>());
  const append = () =>
    log.transact(["log/length"], ({ "log/length": length = 0 }) => ({
      "log/length": length + 1,
      [`log/${length}`]: 0,
    }));
  const results = await Promise.all(Array.from({ length: 5 }, append));
  deepEqual(results.map((it) => it["log/length"]).sort(), [1, 2, 3, 4, 5]);
  const entries = await log.snapshot([..."012345"].map((index) => `log/${index}`));
  deepEqual(values(entries), [0, 0, 0, 0, 0, undefined]);
});

test("a lost response commits nothing twice", async () => {
  const network = new FaultyNetwork();
  let calls = 0;
  function pay() {
    network.loseResponseTo = "/v1/commit/%3a%2bts-bank";
    return network.db.bucket(":+ts-bank", json<number>()).transact(["lost/a", "lost/b"], (now) => {
      calls++;
      return { "lost/a": (now["lost/a"] ?? 0) - 1, "lost/b": (now["lost/b"] ?? 0) + 1 };
    });
  }
  // Both keys are absent, so no version protects a second attempt.
  await rejects(pay(), dynamo.OutcomeUnknownError);
  await pay();
  deepEqual([network.loseResponseTo, calls], ["", 2]);
  deepEqual(values(await bank.snapshot(["lost/a", "lost/b"])), [-2, 2]);
});

test("counter", async () => {
  const visits = shop.counter("visits");
  deepEqual([await visits.get(), await visits.increment(), await visits.increment(-3)], [0, 1, -2]);
  await rejects(visits.increment(2 ** 60), /succeeded, but the count is not a safe integer/);
  await rejects(shop.set("visits").members(), { code: "command-refused" });
  ok(await visits.expire(HOUR));
  deepEqual([await visits.clear(), await visits.clear()], [true, false]);
  deepEqual(await shop.run("visits", { op: "increment" }, { op: "get" }), [1, "1"]);
});

test("set", async () => {
  const tags = shop.set("tags");
  deepEqual(await tags.members(), new Set());
  deepEqual([await tags.add("a", "b", Uint8Array.of(255)), await tags.remove("b", "c")], [3, 1]);
  deepEqual(await tags.members(), new Set(["a", "\udcff"]));
  deepEqual([await tags.size(), await tags.has("a"), await tags.has("b")], [2, true, false]);
});

test("hash", async () => {
  const user = shop.hash("user");
  equal(await user.set({ base64: "Ada", "\udcff": "" }), 2);
  equal(await user.increment("visits", 3), 3);
  deepEqual(Object.fromEntries(await user.fields()), { base64: "Ada", "\udcff": "", visits: "3" });
  equal(await user.remove("\udcff", "visits"), 2);
  deepEqual(await user.fields(), new Map([["base64", "Ada"]]));
  deepEqual([await user.get("base64"), await user.get("visits")], ["Ada", undefined]);
});

test("trim", async () => {
  const board = shop.sortedSet("trimmed");
  await board.add({ a: 1, b: 2, c: 3, d: 4, e: 5 });
  deepEqual([await board.trim(9), await board.trim(5), await board.trim(3)], [0, 0, 2]);
  equal(await board.trim(2, { lowest: true }), 1);
  await rejects(board.trim(-1), RangeError);
  deepEqual([(await board.range()).flat(), await board.trim(0)], [["c", 3, "d", 4], 2]);
});

test("sorted set", async () => {
  const board = shop.sortedSet("board");
  equal(await board.add({ a: 1, b: 2, c: Infinity }), 3);
  equal(await board.increment("a", 1.5), 2.5);
  deepEqual((await board.range({ reverse: true, limit: 2 })).flat(), ["c", Infinity, "a", 2.5]);
  deepEqual(await board.range({ min: 0, max: 2 }), [["b", 2]]);
  deepEqual([await board.rank("a"), await board.score("a"), await board.remove("a")], [1, 2.5, 1]);
  deepEqual([await board.rank("a"), await board.score("a")], [undefined, undefined]);
});

test("a lock excludes, renews and releases despite lost responses", async (t) => {
  const network = new FaultyNetwork();
  const now = performance.now.bind(performance);
  let skipped = 0;
  t.mock.method(performance, "now", () => now() + skipped);
  const broken = () => Promise.reject(new Error("the work failed"));
  async function work() {
    await rejects(db.lock(":ts-locks", "a", broken, { waitMs: 0 }), dynamo.LockTimeoutError);
    network.loseResponseTo = "PATCH";
    for (skipped of [0, 0.7 * HOUR, 1.4 * HOUR]) {
      // Of three renewals, the second has both started and ended during the wait.
      const goal = network.renewals + 3;
      await until(() => network.renewals >= goal);
    }
    return "result";
  }
  network.loseResponseTo = "PUT";
  const options = { ttlMs: HOUR, waitMs: 120_000, renewEveryMs: 50 };
  equal(await network.db.lock(":ts-locks", "a", work, options), "result");
  await rejects(db.lock(":ts-locks", "a", broken, { waitMs: 0 }), /the work failed/);
  equal((await locks.get("a")).value, undefined);
});

test("fencing rejects a former holder", async () => {
  const network = new FaultyNetwork();
  const resource = db.bucket(":ts-resource", json<number>());
  const accepted: boolean[] = [];
  async function write(lock: dynamo.Lock) {
    const own = Number(lock.fencingToken);
    accepted.push(own === (await resource.update("k", (seen = 0) => Math.max(seen, own))));
  }
  async function work(former: dynamo.Lock) {
    network.isDown = true;
    await write(former);
    await db.lock(":ts-locks", "b", async (current) => {
      await until(() => former.signal.reason instanceof dynamo.LockLostError);
      network.isDown = false;
      await write(current);
      await write(former);
    });
  }
  await rejects(network.db.lock(":ts-locks", "b", work, { ttlMs: 1000 }), dynamo.LockLostError);
  deepEqual(accepted, [true, true, false]);
});

test("a replaced lock is reported and left alone", async () => {
  async function work({ signal }: dynamo.Lock) {
    await locks.put("c", "other");
    await until(() => signal.aborted);
  }
  const options = { ttlMs: HOUR, renewEveryMs: 50 };
  await rejects(db.lock(":ts-locks", "c", work, options), dynamo.LockLostError);
  await rejects(
    db.lock(":ts-locks", "d", () => locks.put("d", "other")),
    dynamo.LockLostError,
  );
  deepEqual(values([await locks.get("c"), await locks.get("d")]), ["other", "other"]);
});
