// Tokens, tracing, discovery and idempotency keys.

import { deepEqual, equal, match, rejects } from "node:assert/strict";
import { test } from "node:test";
import { type Attempt, text } from "dynamo-client";
import { fastClock, mockClient, problem, type Seen, success } from "./mock-nodes.js";
import { until } from "./real-nodes.js";

test("a token function is asked before each request", async () => {
  const [tokens, seen] = [["old\n", "new"], [] as unknown[]];
  const token = async () => tokens.shift() as string;
  const db = mockClient("a", ({ headers }) => seen.push(headers.get("Authorization")), { token });
  const bucket = db.bucket("b", text);
  await bucket.get("k");
  await bucket.get("k");
  await rejects(bucket.get("k"), /token must be a string/);
  deepEqual(seen, ["Bearer old", "Bearer new"]);
});

test("a queued request and a retry use the current token", async () => {
  const seen: unknown[] = [];
  function handle({ headers, isProbe }: Seen) {
    return isProbe || (seen.push(headers.get("Authorization")) === 2 && problem(503, "stopping"));
  }
  const db = mockClient("a", handle, { token: () => `${seen.length}`, poolSize: 1 });
  await Promise.all(["a", "b"].map((key) => db.bucket("b", text).get(key)));
  deepEqual(seen, ["Bearer 0", "Bearer 1", "Bearer 2"]);
});

test("a failing token function does not hide the outcome", async () => {
  const [tokens, cause] = [["t"], new Error("no file")];
  const token = () => tokens.pop() ?? Promise.reject(cause);
  const handle = ({ isProbe }: Seen) => isProbe || problem(504, "outcome-unknown");
  const bucket = mockClient("a", handle, { token, poolSize: 1, retryForMs: 5000 }).bucket(
    "b",
    text,
  );
  await rejects(bucket.put("k", "v"), { name: "OutcomeUnknownError", cause });
  await rejects(bucket.put("k", "v"), { name: "NotAppliedError", cause });
});

test("the hook sees each attempt, and cannot fail a write", async (t) => {
  const warned = t.mock.method(process, "emitWarning", () => {});
  const responses = [problem(503, "overloaded"), new Response("", { status: 502 })];
  const attempts: unknown[] = [];
  function onAttempt({ node, method, path, number, status, error }: Attempt) {
    attempts.push([`${method} ${node}${path}`, number, status, error]);
    throw new Error("the hook is broken");
  }
  const db = mockClient("a", ({ isProbe }) => isProbe || responses.shift(), { onAttempt });
  await db.bucket("b", text).put("k", "v");
  deepEqual(attempts, [
    ["PUT http://a/v1/kv/b/k", 1, 503, "overloaded"],
    ["PUT http://a/v1/kv/b/k", 2, 502, "not-a-node"],
    ["PUT http://a/v1/kv/b/k", 3, 200, undefined],
  ]);
  match(String(warned.mock.calls.at(-1)?.arguments[0]), /onAttempt failed/);
});

test("no attempt with the caller's idempotency key claims to be the first", async () => {
  const seen: unknown[] = [];
  const db = mockClient("a", ({ headers, isProbe }) => {
    if (isProbe) return success();
    const count = seen.push([headers.get("Idempotency-Key"), headers.get("Dynamo-Attempt")]);
    return count === 1 ? problem(503, "overloaded") : success();
  });
  await db.bucket("b", text).delete("k", { idempotencyKey: "mine" });
  deepEqual(seen, Array(2).fill(["mine", null]));
});

test("discovery follows the members, and survives a refusal", async (t) => {
  const warned = t.mock.method(process, "emitWarning", () => {});
  const skip = fastClock(t);
  let members: Record<string, string> | undefined;
  const used = new Set<string>();
  function handle({ url, host, isProbe }: Seen) {
    if (url.pathname.startsWith("/v1/kv")) used.add(url.origin);
    if (host === "unreachable" && isProbe) throw new Error("no route");
    if (url.pathname !== "/v1/cluster") return success();
    if (!members) return problem(403, "forbidden");
    const list = Object.entries(members).map(([http_address, state]) => ({ http_address, state }));
    return success(200, { members: list });
  }
  const bucket = mockClient("https://a", handle, { discover: true }).bucket("b", text);
  const uses = (...hosts: string[]) =>
    until(async () => {
      skip(30_000);
      used.clear();
      for (let call = 0; call < 8; call++) await bucket.get("k");
      equal(used.has("https://unreachable"), false);
      return [...used].sort().join() === hosts.map((host) => `https://${host}`).join();
    });
  await uses("a");
  await until(() =>
    warned.mock.calls.some((it) => /discover.*forbidden/.test(`${it.arguments[0]}`)),
  );
  members = { b: "member", c: "joining", unreachable: "member" };
  await uses("a", "b");
  members = { b: "removed", c: "member" };
  await uses("a", "c");
});

test("a page is filled from short responses", async () => {
  const object = (key: string) => ({ key, context: "c", siblings: [] });
  const pages = [
    { objects: [object("a")], more: true, next: "a" },
    { objects: [object("b")], more: true, next: "b%FF" },
  ];
  const bucket = mockClient("a", () => success(200, pages.shift())).bucket("b", text);
  const { entries, cursor } = await bucket.page({ limit: 2 });
  deepEqual([entries.map(({ key }) => key), cursor], [["a", "b"], "Yv8"]);
});

test("the wait for an index ends with its signal, and no failure denies the creation", async () => {
  const bucket = (check: (request: Seen) => unknown) =>
    mockClient("a", (it) =>
      it.method === "PUT" || it.isProbe ? success(200, { indexes: [] }) : check(it),
    ).bucket("b", text);
  const forbidden = bucket(() => problem(403, "forbidden"));
  await rejects(forbidden.createIndex("i", ["n"]), { name: "DynamoError" });
  const abandon = new AbortController();
  const silent = bucket(({ hang }) => {
    queueMicrotask(() => abandon.abort(new RangeError()));
    return hang();
  });
  await rejects(silent.createIndex("i", ["n"], { signal: abandon.signal }), RangeError);
});

test("a ttlMs of null means no expiry in every write", async () => {
  const seen: string[] = [];
  const db = mockClient("a", ({ isProbe, url, body }) => isProbe || seen.push(url.search + body));
  const options = { ttlMs: null } as object;
  await db.bucket("b", text).put("k", "v", options);
  await db.bucket("b", text).update("k", () => "v", options);
  await db.typed("@b").counter("k").increment(1, options);
  equal(seen.length, 4);
  equal(seen.join().includes("expir"), false);
});
