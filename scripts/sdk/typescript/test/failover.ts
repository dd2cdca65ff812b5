// Queues, unresponsive nodes, and cancellation.

import { deepEqual, doesNotMatch, equal, fail, match, ok, rejects } from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { Worker } from "node:worker_threads";
import { Client, OutcomeUnknownError, text, UnavailableError } from "dynamo-client";
import { fastClock, gate, mockClient, problem, type Seen, success } from "./mock-nodes.js";
import { until } from "./real-nodes.js";

const times = <T>(length: number, make: () => T) => Array.from({ length }, make);

/** The one key of a linearizable bucket. */
class LockKey {
  value: string | undefined;
  renewals = 0;

  handle({ method, body, isProbe }: Seen): Response {
    if (method === "PUT") this.value = body;
    if (method === "DELETE") this.value = undefined;
    if (method === "PATCH") this.renewals++;
    if (method !== "GET" || isProbe) return success();
    const headers = this.value ? success().headers : { "Dynamo-Context": "c" };
    return new Response(this.value, { status: this.value ? 200 : 404, headers });
  }
}

test("a burst waits for slots, and a paused node holds only its own", async (t) => {
  const paused = gate(t);
  let [held, done] = [0, 0];
  async function handle({ host, isProbe }: Seen) {
    if (host !== "a" || isProbe) return;
    held++;
    await paused.opened;
  }
  const counter = mockClient("a b", handle, { poolSize: 4 }).typed("@b").counter("k");
  const calls = times(200, () => counter.increment().then(() => done++));
  await until(() => held + done === 200);
  equal(held, 4);
  paused.open();
  await Promise.all(calls);
});

test("the queue has a bound on its length and on the wait", async () => {
  const options = { poolSize: 1, timeoutMs: 1, retryForMs: 0 };
  const bucket = mockClient("a", (request) => request.hang(), options).bucket("b", text);
  const calls = times(10_002, () => bucket.get("k").catch((error) => error));
  const errors = await Promise.all(calls);
  ok(errors.every((error) => error instanceof UnavailableError));
  match(String(errors.at(-2)), /no connection became free/);
  match(String(errors.at(-1)), /10000 requests are already waiting/);
});

test("a queue that a healthy node is serving uses up neither the wait nor the retries", async () => {
  let served = 0;
  async function handle() {
    await sleep(4);
    return ++served === 500 ? problem(503, "overloaded") : success();
  }
  const options = { poolSize: 1, timeoutMs: 1, retryForMs: 1000 };
  const bucket = mockClient("a", handle, options).bucket("b", text);
  await Promise.all(times(500, () => bucket.get("k")));
  equal(served, 501);
});

test("renewals, releases and long polls do not wait behind other requests", async (t) => {
  const [key, paused] = [new LockKey(), gate(t)];
  function handle(request: Seen) {
    const { pathname } = request.url;
    if (pathname.includes("changes")) return success(200, { keys: [], cursor: "d" });
    return pathname.includes("slow") ? paused.opened : key.handle(request);
  }
  const db = mockClient("a", handle, { poolSize: 1 });
  let calls: Promise<unknown>[] = [];
  async function work() {
    calls = times(3, () => db.bucket("slow", text).get("k"));
    const goal = key.renewals + 2;
    await until(() => key.renewals >= goal);
    equal((await db.bucket("b", text).changes("c").next()).value?.cursor, "d");
  }
  await db.lock(":b", "k", work, { renewEveryMs: 1 });
  equal(key.value, undefined);
  paused.open();
  await Promise.all(calls);
});

test("a node is avoided once a request to it is overdue or cancelled", async (t) => {
  for (const cancels of [false, true]) {
    const [paused, stop] = [gate(t), new AbortController()];
    const seen: Seen[] = [];
    async function handle(request: Seen) {
      seen.push(request);
      if (request.host === seen[0]?.host) await Promise.race([paused.opened, request.hang()]);
    }
    const bucket = mockClient("a b", handle).bucket("b", text);
    const first = cancels
      ? rejects(bucket.changes("c", { signal: stop.signal }).next(), { name: "AbortError" })
      : bucket.get("k");
    await until(() => seen.length);
    stop.abort();
    await until(() => seen[1]?.isProbe);
    for (let call = 0; call < 4; call++) await bucket.get("k");
    equal(seen.filter(({ host }) => host === seen[0]?.host).length, 2);
    paused.open();
    await first;
  }
});

test("a long poll is short, so that a paused node delays the feed only briefly", async () => {
  const db = mockClient("a", ({ url }) =>
    success(200, { keys: [], cursor: url.searchParams.get("wait_ms") }),
  );
  equal((await db.bucket("b", text).changes("c").next()).value?.cursor, "2000");
});

test("no request waits for a probe while another node is healthy", async (t) => {
  const [paused, skip] = [gate(t), fastClock(t)];
  let served = 0;
  let hasFailed = false;
  async function handle({ host, isProbe }: Seen) {
    if (host !== "a") return;
    if (isProbe) return paused.opened;
    if (hasFailed) return served++;
    hasFailed = true;
    throw new Error("paused");
  }
  const bucket = mockClient("a b", handle).bucket("b", text);
  for (let call = 0; call < 6; call++, skip(5000)) await bucket.get("k");
  equal(served, 0);
  paused.open();
  await until(() => bucket.get("k").then(() => served));
});

test("a write survives a connection that closed while the event loop was blocked", async (t) => {
  const closed = new Int32Array(new SharedArrayBuffer(4));
  const source = `
    const { parentPort, workerData } = require("node:worker_threads");
    const server = require("node:http").createServer((_, response) => response.end('{"results":[1]}'));
    server.listen(0, "127.0.0.1", () => parentPort.postMessage(server.address().port));
    parentPort.on("message", () => {
      server.closeAllConnections();
      setImmediate(() => Atomics.store(workerData, 0, 1) && Atomics.notify(workerData, 0));
    });`;
  const server = new Worker(source, { eval: true, workerData: closed });
  t.after(() => server.terminate());
  const [port] = await once(server, "message");
  const counter = new Client(`127.0.0.1:${port}`, { timeoutMs: 60_000 }).typed("@b").counter("k");
  await counter.increment();
  await counter.increment();
  server.postMessage("close");
  Atomics.wait(closed, 0, 0, 120_000);
  equal(await counter.increment(), 1);
});

test("a proxy may forward only some routes", async () => {
  for (const prefix of ["/v1/", "/v1/kv/"]) {
    let isDown = false;
    const proxy = ({ url }: Seen) => {
      if (isDown) throw new Error("the connection broke");
      return url.pathname.startsWith(prefix) ? success() : new Response("", { status: 503 });
    };
    const bucket = mockClient("a", proxy, { retryForMs: 0 }).bucket("b", text);
    await bucket.put("k", "v");
    isDown = true;
    await rejects(bucket.get("k"), UnavailableError);
    isDown = false;
    ok((await bucket.get("k")).value);
  }
});

test("a get does not wait for fake timers that were installed before the import", async () => {
  const source = `
    (await import("node:test")).mock.timers.enable();
    const { Client, text } = await import("dynamo-client");
    const fetch = async () => new Response("v", { headers: { "Dynamo-Context": "c" } });
    console.log((await new Client("a", { fetch }).bucket("b", text).get("k")).value);`;
  const run = promisify(execFile)(process.execPath, ["--input-type=module", "--eval", source]);
  match((await run).stdout, /^v$/m);
});

test("a wait for a lock can be cancelled, and leaves the lock free", async () => {
  for (const holder of ["another client", undefined]) {
    const [key, stop] = [new LockKey(), new AbortController()];
    key.value = holder;
    const db = mockClient("a", (request) => {
      if (holder || request.method === "PUT") stop.abort();
      return key.handle(request);
    });
    const locked = db.lock(":b", "k", () => fail(), { signal: stop.signal });
    await rejects(locked, (error) => error === stop.signal.reason);
    equal(key.value, holder);
  }
});

test("a failed attempt to acquire leaves the lock free", async () => {
  const key = new LockKey();
  const db = mockClient("a", (request) => {
    const response = key.handle(request);
    return request.method === "PUT" ? problem(504, "outcome-unknown") : response;
  });
  await rejects(
    db.lock(":b", "k", () => fail(), { waitMs: 0 }),
    OutcomeUnknownError,
  );
  equal(key.value, undefined);
});

test("warnings report failovers and failed releases, without keys", async (t) => {
  const warned = t.mock.method(process, "emitWarning", () => {});
  const key = new LockKey();
  const handle = (request: Seen) =>
    request.method === "DELETE" ? problem(503, "stopping") : key.handle(request);
  await mockClient("a", handle, { retryForMs: 0 }).lock(":b", "secret", () => {});
  const warnings = warned.mock.calls.map((call) => String(call.arguments[0]));
  doesNotMatch(warnings.join(), /secret/);
  deepEqual(
    warnings.filter((it) => it.endsWith("stopping")).map((it) => it.split(",")[0]),
    ["avoiding http://a", "cannot release a lock in :b"],
  );
});
