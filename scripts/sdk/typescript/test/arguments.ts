// What plain JavaScript can pass, and what it gets back.

import { deepEqual, equal, match, rejects, throws } from "node:assert/strict";
import { test } from "node:test";
import { Client, json, text } from "dynamo-client";
import { mockClient, problem, success } from "./mock-nodes.js";

/** Calls a method without the compiler's checks. */
const call = async (target: object, method: string, ...given: unknown[]) =>
  Reflect.get(target, method).apply(target, given);

test("wrong arguments are rejected before anything is sent", async () => {
  let requests = 0;
  const db = mockClient("a", () => requests++);
  const [bucket, typed] = [db.bucket("b", text), db.typed("@b")];
  const [counter, set, hash] = [typed.counter("k"), typed.set("k"), typed.hash("k")];
  const cases: [RegExp, object, string, ...unknown[]][] = [
    [/unknown option onlyIf/, hash, "set", { a: "b" }, { onlyIf: "absent" }],
    [/an object or a Map/, hash, "set", "city", "Oslo"],
    [/an object or a Map/, hash, "set", ["city", "Oslo"]],
    [/an object or a Map/, typed.sortedSet("k"), "add", "ada", 5],
    [/score must be a number/, typed.sortedSet("k"), "add", { ada: "high" }],
    [/too many arguments/, hash, "get", "a", "b"],
    [/too many arguments/, set, "has", "a", "b"],
    [/too many arguments/, counter, "expire", 5, { onlyIf: "absent" }],
    [/too many arguments/, counter, "clear", { onlyIf: "absent" }],
    [/too many arguments/, typed, "counter", "k", { ttlMs: 5 }],
    [/too many arguments/, bucket, "put", "k", "v", {}, { onlyIf: "absent" }],
    [/increment must be a number/, counter, "increment", { ttlMs: 5 }],
    [/unknown option ttl/, set, "add", "a", { ttl: 5 }],
    [/object with an op/, typed, "run", "k", [{ op: "get" }]],
    [/string or a Uint8Array/, bucket, "get", 42],
    [/keys must be an array/, bucket, "getMany", "abc"],
    [/ttlMs must be a number/, bucket, "renew", "k"],
    [/ttlMs must be a number/, bucket, "put", "k", "v", { ttlMs: "1h" }],
    [/Idempotency-Key/, bucket, "put", "k", "v", { idempotencyKey: "" }],
    [/each entry must be/, bucket, "putMany", ["kv"]],
    [/entries must be an array/, bucket, "putMany", "k"],
    [/unknown option ttl/, bucket, "putMany", [["k", "v", { ttl: 5 }]]],
    [/well-formed string/, bucket, "putMany", { a: "v", b: 5 }],
    [/keys must be an array/, bucket, "deleteMany", "ab"],
    [/object of options/, bucket, "deleteMany", [["a", "b"]]],
    [/given twice/, bucket, "deleteMany", ["a", Uint8Array.of(97)]],
    [/needs a linearizable/, bucket, "deleteMany", [["a", { onlyIf: "present" }]]],
    [/keep must be a number/, typed.sortedSet("k"), "trim"],
    [/change must be a function/, bucket, "update", "k", "v"],
    [/cursor is not from/, bucket, "page", { cursor: "a b" }],
    [/strict must be a boolean/, db, "typed", "@b", { strict: "false" }],
    [/name must be a string/, db, "bucket", 5, text],
    [/work must be a function/, db, "lock", ":b", "k", { ttlMs: 5000 }],
  ];
  for (const [message, ...given] of cases) {
    await rejects(call(...given), { name: "TypeError", message });
  }
  equal(requests, 0);
  throws(() => new Client(" a:1"), /" a:1" is not a node's address/);
  throws(() => new Client("a", { poolSize: 0 }), RangeError);
});

test("numeric strings and the arguments of map are accepted", async () => {
  let last = "";
  const db = mockClient(
    "a",
    ({ url }) => {
      last = url.search;
    },
    { timeoutMs: "50000" as never },
  );
  const bucket = db.bucket("b", text, { w: "3" as never });
  await call(bucket, "put", "k", "v", { ttlMs: "1000" });
  match(last, /w=3&expiry_ms=1000&timeout_ms=50000/);
  equal((await Promise.all(["a", "b"].map(bucket.get, bucket))).length, 2);
});

test("an entry's JSON has its value, unless that needs a merge function", async () => {
  const siblings = [{ value: "MQ==" }];
  const db = mockClient("a", () => success(300, { context: "c", siblings }));
  const stringified = async (options = {}) =>
    JSON.parse(JSON.stringify(await db.bucket("b", json(), options).get("k")));
  deepEqual(await stringified(), { context: "c", key: "k", siblings: [1], value: 1 });
  siblings.push({ value: "Mg==" });
  deepEqual(await stringified(), { context: "c", key: "k", siblings: [1, 2] });
  equal((await stringified({ merge: () => 3 })).value, 3);
});

test("update reads again after too many siblings", async () => {
  const methods: string[] = [];
  const db = mockClient("a", ({ method }) => {
    if (methods.push(method) === 2) return problem(409, "too-many-siblings");
    return success();
  });
  await db.bucket("b", text).update("k", () => "v");
  deepEqual(methods, ["GET", "PUT", "GET", "PUT"]);
});
