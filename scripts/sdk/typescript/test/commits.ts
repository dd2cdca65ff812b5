// What `snapshot`, `commit` and `transact` send, and when `transact` calls its function again.

import { deepEqual, equal, rejects } from "node:assert/strict";
import { mock, test } from "node:test";
import { type ClientOptions, ConditionFailedError, json } from "dynamo-client";
import { mockClient, success } from "./mock-nodes.js";

const TAG = '"1-a"';
const EXPIRY = "2100-01-01T00:00:00.000Z";
const STORED = new Map(
  Object.entries({ "g/a": "1", "g/null": "null", "g/list": "[]", "g/bad": "{" }),
);

function found(key: string) {
  const value = STORED.get(key);
  if (!value) return { key, context: "c", siblings: [] };
  const expires_at = key === "g/null" ? null : EXPIRY;
  return { key, context: "c", etag: TAG, siblings: [{ value: btoa(value), expires_at }] };
}

/** The script has `drop` or the positions that fail, for each commit. */
function scripted(script: ("drop" | number[])[] = [], options: ClientOptions = {}) {
  const snapshots: unknown[] = [];
  const commits: Record<string, unknown>[][] = [];
  const db = mockClient(
    "a",
    ({ isProbe, url, body }) => {
      if (isProbe) return success();
      const { keys, operations } = JSON.parse(body);
      if (url.href.includes("/v1/get/%3a%2bb?snapshot=true&")) {
        snapshots.push(keys);
        return success(200, {
          objects: keys.filter((it: string) => it !== "g/omitted").map(found),
        });
      }
      equal(url.pathname, "/v1/commit/%3a%2bb");
      const failed = script[commits.push(operations) - 1];
      if (failed === "drop") throw new Error("reset");
      const type = "urn:dynamo:problem:condition-failed";
      return failed
        ? Response.json({ type, failed }, { status: 412 })
        : success(200, { etags: [] });
    },
    options,
  );
  const conditions = () => commits.at(-1)?.map((it) => [it.op, it.key, it.if_match ?? it.only_if]);
  const bucket = db.bucket(":+b", json(), { onUndecodable() {} });
  return { db, bucket, snapshots, commits, conditions };
}

test("transact guards every key that it reads or writes", async () => {
  const { bucket, snapshots, commits, conditions } = scripted();
  const writes = [
    { op: "put", key: Buffer.from("g/a"), value: null, ttlMs: 60_000 },
    ["g/new", 2],
    { op: "delete", key: "g/list" },
  ] as const;
  const result = await bucket.transact(["g/a", "g/null", "g/list", "g/\udcff", "g/a"], (now) => {
    deepEqual({ ...now }, { "g/a": 1, "g/null": null, "g/list": [] });
    equal("constructor" in now, false);
    return writes;
  });
  equal(result, writes);
  const binary = { base64: "Zy//" };
  deepEqual(snapshots, [["g/a", "g/null", "g/list", binary]]);
  deepEqual(conditions(), [
    ["put", "g/a", TAG],
    ["put", "g/new", "absent"],
    ["delete", "g/list", TAG],
    ["check", "g/null", TAG],
    ["check", binary, "absent"],
  ]);
  deepEqual([commits[0]?.[0]?.value, commits[0]?.[0]?.expiry_ms], [btoa("null"), 60_000]);
});

test("a put of transact keeps the expiry that was read, unless it has its own", async () => {
  const { bucket, commits } = scripted();
  await bucket.transact(["g/a", "g/null", "g/list", "g/absent"], (now) => [
    ...Object.entries({ "g/a": now["g/a"], "g/null": 1, "g/absent": 1, "g/new": 1 }),
    { op: "put" as const, key: "g/list", value: 1, ttlMs: 5 },
  ]);
  const none = [undefined, undefined];
  deepEqual(
    commits[0]?.map((it) => [it.expires_at, it.expiry_ms]),
    [[EXPIRY, undefined], ["never", undefined], none, none, [undefined, 5]],
  );
});

test("a conflict gives the function a fresh snapshot", async () => {
  const { bucket, commits, conditions } = scripted([[2], [0, 1]]);
  const keys = ["g/a", "g/list"];
  const result = await bucket.transact(keys, async (now) => {
    (now["g/list"] as unknown[]).push(now["g/a"]);
    delete now["g/a"];
    keys.pop();
    return { "g/list": now["g/list"], "g/new": 0 };
  });
  deepEqual(result["g/list"], [1]);
  deepEqual(conditions(), [
    ["put", "g/list", TAG],
    ["put", "g/new", "absent"],
    ["check", "g/a", TAG],
  ]);
  deepEqual(commits, Array(3).fill(commits[0]));
});

test("the function runs once unless a retry is safe and can help", async () => {
  for (const [{ bucket }, error] of [
    [scripted(["drop", [0]]), /OutcomeUnknownError/],
    [scripted([[1]]), /ConditionFailedError: g\/unread already has a value/],
    [scripted([[0]], { retryForMs: 0 }), /ConditionFailedError: .*condition-failed/],
  ] as const) {
    const change = mock.fn(() => ({ "g/a": 2, "g/unread": 3 }));
    await rejects(bucket.transact(["g/a"], change), error);
    equal(change.mock.callCount(), 1);
  }
});

test("a function that fails or writes nothing commits nothing", async () => {
  const { bucket, commits } = scripted();
  deepEqual(await bucket.transact(["g/a"], () => ({})), {});
  const failing = mock.fn(() => Promise.reject(new ConditionFailedError("its own")));
  await rejects(bucket.transact(["g/a"], failing), /its own/);
  equal(failing.mock.callCount(), 1);
  for (const [message, result] of Object.entries({
    "result of the change must be": undefined,
    "each write must be": [{ op: "check", key: "g/a" }],
    "undefined cannot be stored": { "g/a": undefined },
    "a promise cannot be stored": { "g/a": Promise.resolve(2) },
    "await it first": { "g/a": { nested: [Promise.resolve(2)] } },
    "no onlyIf": [{ op: "put", key: "g/a", value: 2, onlyIf: "absent" }],
    "unknown option ttl": [{ op: "put", key: "g/a", value: 2, ttl: 5 }],
    "add it to the keys": [{ op: "delete", key: "g/unread" }],
    "return those in an array": { "g/a": { op: "delete", key: "g/a" } },
  })) {
    await rejects(
      bucket.transact(["g/a"], () => result as never),
      new RegExp(`TypeError: .*${message}`),
    );
  }
  const removal = bucket.transact(["g/a"], (now) => {
    delete now["g/a"];
    return now;
  });
  await rejects(removal, /return a delete/);
  deepEqual(commits, []);
});

test("a snapshot never leaves out a key", async () => {
  const { bucket } = scripted();
  const entries = await bucket.snapshot(["g/a", "g/x", Buffer.from("g/a")]);
  deepEqual(
    entries.map((entry) => entry.value),
    [1, undefined, 1],
  );
  await rejects(bucket.snapshot(["g/a", "g/bad"]), { name: "UndecodableError", key: "g/bad" });
  await rejects(bucket.snapshot(["g/a", "g/omitted"]), /NotAppliedError: .*1 objects/);
});

test("bad or empty commits and snapshots send nothing", async () => {
  const { db, bucket, snapshots, commits } = scripted();
  const nothing = () => [];
  deepEqual([await bucket.snapshot([]), await bucket.commit([])], [[], []]);
  await rejects(bucket.transact("g/a" as never, nothing), /must be an array/);
  await rejects(bucket.transact([Uint8Array.of(1)] as never, nothing), /must be a string/);
  await rejects(bucket.commit([["g/a", 1]] as never), /each operation/);
  const misspelled = { op: "delete", key: "g/a", only_if: "present" } as const;
  await rejects(bucket.commit([misspelled]), /unknown option only_if/);
  for (const name of ["b", "+b", ":b"]) {
    const other = db.bucket(name, json());
    await rejects(other.commit([{ op: "delete", key: "g/a" }]), /linearizable grouped/);
    await rejects(other.transact(["g/a"], nothing), /linearizable grouped/);
  }
  deepEqual([snapshots, commits], [[], []]);
});
