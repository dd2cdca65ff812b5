// Responses that real nodes cannot be made to give on demand.

import { deepEqual, equal, match, rejects, throws } from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import {
  Client,
  json,
  type Lock,
  LockLostError,
  OutcomeUnknownError,
  text,
  UnavailableError,
} from "dynamo-client";
import { all } from "./real-nodes.js";
import "./arguments.js";
import "./batches.js";
import "./commits.js";
import "./deadlines.js";
import "./failover.js";
import "./options.js";
import "./turns.js";

const etag = '"1-a"';
const success = JSON.stringify({
  results: [1],
  etags: [etag],
  objects: [{ key: "k", context: "c", etag, siblings: [{ value: "dg==" }] }],
});
const calls = {
  get: (db: Client) => db.bucket("b", text).get("k"),
  put: (db: Client) => db.bucket("b", text).put("k", "v"),
  count: (db: Client) => db.typed("@b").counter("k").get(),
  increment: (db: Client) => db.typed("@b").counter("k").increment(),
  overwrite: (db: Client) => db.bucket(":b", text).put("k", "v"),
  create: (db: Client) => db.bucket(":b", text).put("k", "v", { onlyIf: "absent" }),
  update: (db: Client) => db.bucket(":b", text).update("k", () => "v"),
  "grouped put": (db: Client) => db.bucket("+b", text).put("k", "v"),
  "grouped overwrite": (db: Client) => db.bucket(":+b", text).put("k", "v"),
  snapshot: (db: Client) => db.bucket(":+b", text).snapshot(["k"]),
  commit: (db: Client) =>
    db.bucket(":+b", text).commit([
      { op: "put", key: "k/a", value: "v", onlyIf: "absent" },
      { op: "check", key: "k", onlyIf: { etag } },
    ]),
  "versioned commit": (db: Client) =>
    db.bucket(":+b", text).commit([
      { op: "put", key: "k/a", value: "v" },
      { op: "delete", key: "k", onlyIf: { etag } },
    ]),
  check: (db: Client) =>
    db.bucket(":+b", text).commit([{ op: "check", key: "k", onlyIf: "absent" }]),
  transact: (db: Client) => db.bucket(":+b", text).transact(["k"], () => ({ k: "v" })),
};

type Case = { call: keyof typeof calls; responses: string[]; attempts: number[]; outcome: string };

function responseFor(step: string): string {
  if (step === "drop") return "";
  if (step === "truncate") return responseFor("ok").slice(0, -1);
  const [status, code] = ({ ok: "200", busy: "503 overloaded" }[step] ?? step).split(" ");
  let [headers, body] = ["Location: /", "<html>"];
  if (step === "ok") {
    [headers, body] = ['Dynamo-Context: c\r\nDynamo-Receipt: r\r\nETag: "1-a"', success];
  } else if (code) {
    const type = `urn:dynamo:problem:${code}`;
    body = JSON.stringify({ type, retry_after_ms: step === "busy" ? 1e6 : 0 });
  }
  return `HTTP/1.0 ${status} X\r\n${headers}\r\nContent-Length: ${body.length}\r\n\r\n${body}`;
}

test("the shared cases", async (t) => {
  let script: string[] = [];
  let attempts: number[] = [];
  let keys = new Set();
  const server = createServer((request) => {
    let step = "ok";
    if (request.url !== "/healthz") {
      attempts.push(Number(request.headers["dynamo-attempt"] ?? 0));
      if (attempts.at(-1)) keys.add(request.headers["idempotency-key"]);
      step = script.shift() ?? "ok";
    }
    request.resume().on("end", () => request.socket.end(responseFor(step)));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  const { port } = server.address() as AddressInfo;
  const db = new Client(`127.0.0.1:${port}`, { timeoutMs: 60_000, retryForMs: 60_000 });
  for (const expected of JSON.parse(readFileSync("retries.json", "utf8")) as Case[]) {
    [script, attempts, keys] = [[...expected.responses], [], new Set()];
    const outcome = await calls[expected.call](db).then(
      () => "ok",
      (error) => error.name.replace("Error", ""),
    );
    deepEqual({ ...expected, attempts, outcome }, expected);
    equal(keys.size, attempts.filter((attempt) => attempt === 1).length);
  }
});

test("requests rotate, and a silent node gets no second write", async () => {
  let [writes, isSilent] = ["", false];
  const fetch = async (url: string, { method }: RequestInit) => {
    if (method === "POST") writes += new URL(url).host;
    if (isSilent) throw new Error("paused");
    return Response.json({ results: [1] });
  };
  const counter = new Client(["a", "b"], { retryForMs: 0, fetch }).typed("@b").counter("k");
  await counter.increment();
  await counter.increment();
  isSilent = true;
  for (const error of [OutcomeUnknownError, UnavailableError]) {
    await rejects(counter.increment(), error);
    await rejects(counter.increment(), error);
  }
  match(writes, /^(abab|baba)$/);
  isSilent = false;
  equal(await counter.increment(), 1);
});

test("short and incomplete pages are not the end", async () => {
  const pages = [
    { keys: [], more: true, next: "%FF%2F" },
    { keys: ["z"], more: false },
    { objects: [{ key: "x", context: "c", siblings: [] }], more: true },
    { objects: [{ key: "y", context: "c", siblings: [] }], more: false },
    { keys: [], cursor: "c", more: false, missing: 2 },
    { keys: ["k"], cursor: "d", more: false, missing: 1 },
  ];
  let last = "";
  const fetch = async (url: string, { body }: RequestInit) => {
    last = `${url} ${body}`;
    return Response.json(pages.shift());
  };
  const bucket = new Client(["a", "b"], { fetch }).bucket("b", text);
  deepEqual(await all(bucket.keys()), ["z"]);
  match(last, /after=%FF%2F/i);
  equal((await bucket.getMany(["x", "y"])).map((entry) => entry.key).join(), "x,y");
  match(last, /"keys":\["y"\]/);
  deepEqual((await all(bucket.changes("c", { follow: false })))[0]?.keys, ["k"]);
});

test("the feed asks every node despite other requests", async () => {
  const asked: string[] = [];
  async function fetch(url: string): Promise<Response> {
    if (url.includes("changes")) {
      asked.push(new URL(url).host);
      await all(bucket.keys());
    }
    return Response.json({ keys: [], cursor: "c", more: false, missing: 1 });
  }
  const bucket = new Client(["a", "b"], { fetch }).bucket("b", text);
  await all(bucket.changes("c", { follow: false }));
  deepEqual(asked.sort(), ["a", "b"]);
});

test("the feed prefers pages with a quorum and stops after two", async () => {
  const pages = [
    { keys: [], cursor: "x", more: false, missing: 2, has_quorum: false },
    { keys: [], cursor: "y", more: false, missing: 4, has_quorum: true },
    { keys: [], cursor: "z", more: false, missing: 3, has_quorum: true },
  ];
  const fetch = async () => Response.json(pages.shift());
  const bucket = new Client(["a", "b", "c", "d"], { fetch }).bucket("b", text);
  equal((await all(bucket.changes("c", { follow: false })))[0]?.cursor, "z");
});

const headers = { "Dynamo-Context": "c", "Dynamo-Receipt": "r", ETag: '"1-a"' };
/** Accepts every write, and finds no key. */
const forgetful = new Client("a", {
  retryForMs: 0,
  fetch: async (_, { method }) =>
    new Response(null, { status: method === "GET" ? 404 : 204, headers }),
});

test("options must be an object with known names", async () => {
  const bucket = forgetful.bucket(":b", text);
  const scores = forgetful.typed("@b").sortedSet("k");
  for (const bad of ["grace/", 5, null, [], { only_if: "absent" }] as never[]) {
    for (const call of [
      () => bucket.put("k", "v", bad),
      () => bucket.delete("k", bad),
      () => bucket.renew("k", 1000, bad),
      () => bucket.update("k", () => "v", bad),
      () => bucket.keys(bad).next(),
      () => bucket.entries(bad).next(),
      () => bucket.changes("c", bad).next(),
      () => bucket.page(bad),
      () => bucket.configure(bad),
      () => bucket.get("k", ...([bad] as unknown as [])),
      () => scores.add({ m: 1 }, bad),
      () => scores.increment("m", 1, bad),
      () => scores.range(bad),
      () => scores.rank("m", bad),
      () => forgetful.lock(":b", "k", () => 1, bad),
      () => forgetful.bucket("b", text, bad),
      () => forgetful.typed("@b", bad),
      () => new Client("a", bad),
    ]) {
      await rejects(async () => call(), /TypeError: .*option/);
    }
  }
});

test("the feed requires a cursor", async () => {
  for (const cursor of [undefined, null, "", 5] as never[]) {
    await rejects(forgetful.bucket("b", text).changes(cursor).next(), /TypeError: the cursor/);
  }
});

test("a merge runs once", async () => {
  const body = { context: "c", siblings: [{ value: "YQ==" }, { value: "Yg==" }] };
  const db = new Client("a", { fetch: async () => Response.json(body, { status: 300, headers }) });
  let merges = 0;
  const entry = await db.bucket("b", text, { merge: () => String(++merges) }).get("k");
  deepEqual([entry.value, entry.value], ["1", "1"]);
});

test("JSON integers are never rounded", () => {
  for (const stored of ["9007199254740993", '{"a\\\\":[-9007199254740993]}']) {
    throws(() => json().decode(text.encode(stored)), RangeError);
  }
  const intact = ['"9007199254740993', 2 ** 53 - 1, 2 ** 60, 0.1 + 0.2, Number.MAX_VALUE, 1e-7];
  deepEqual(json().decode(json().encode(intact)), intact);
});

test("check() detects an expiry before any timer fires", async (t) => {
  let steps = 0;
  function work({ check }: Lock) {
    check();
    steps++;
    t.mock.method(performance, "now", () => Number.MAX_SAFE_INTEGER);
    check();
    steps++;
  }
  await rejects(forgetful.lock(":b", "k", work), LockLostError);
  equal(steps, 1);
});

test("an exception does not hide a lost lock", async () => {
  const cause = new Error("the work failed");
  const work = () => Promise.reject(cause);
  await rejects(forgetful.lock(":b", "k", work), { name: "LockLostError", cause });
});
