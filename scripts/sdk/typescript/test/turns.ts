// How the calls of one client take turns at a key on which they conflict.

import { deepEqual, equal, ok } from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { type ClientOptions, json } from "dynamo-client";
import { fastClock, gate, mockClient, success } from "./mock-nodes.js";

type Values = Partial<Record<string, number>>;
type Operation = { key: string; if_match: string | null; value?: string };

function increment(now: Values) {
  const entries = Object.entries(now).filter(([key]) => key !== "g/rate");
  return Object.fromEntries(entries.map(([key, value = 0]) => [key, value + 1]));
}

/** Each value is also its version. The first writes fail as if another process had been faster. */
function counters(conflicts = 0, options: ClientOptions = {}) {
  const state = { values: {} as Values, writes: 0 };
  const read = (key: string) => state.values[key] ?? 0;
  const tag = (key: string) => `"${read(key)}-a"`;
  const db = mockClient(
    "a",
    ({ isProbe, method, headers, body }) => {
      if (isProbe) return success();
      if (method === "GET") {
        return Response.json(read("g/a"), { headers: { "Dynamo-Context": "c", ETag: tag("g/a") } });
      }
      const put = { key: "g/a", if_match: headers.get("If-Match"), value: btoa(body) };
      const { keys, operations = [put] }: { keys?: string[]; operations?: Operation[] } =
        JSON.parse(body);
      if (keys) {
        const siblings = (key: string) => [{ value: btoa(`${read(key)}`) }];
        const objects = keys.map((key) => ({ key, etag: tag(key), siblings: siblings(key) }));
        return success(200, { objects });
      }
      const loses = ++state.writes <= conflicts;
      const failed = operations.flatMap((it, at) =>
        loses || it.if_match !== tag(it.key) ? at : [],
      );
      const type = "urn:dynamo:problem:condition-failed";
      if (failed.length) return Response.json({ type, failed }, { status: 412 });
      for (const { key, value } of operations) if (value) state.values[key] = Number(atob(value));
      return success(200, { etags: [] });
    },
    options,
  );
  const bucket = db.bucket(":+b", json<number>());
  const queues: Map<string, { calls: Set<unknown> }> = Reflect.get(bucket, "cluster").keyQueues;
  return { state, bucket, queues };
}

/** A call has failed to write `g/a`, and stays in its change function until `release`. */
async function held(t: TestContext, options: ClientOptions = {}) {
  const { state, bucket, queues } = counters(1, options);
  const [holds, done] = [gate(t), gate(t)];
  const holder = bucket.transact(["g/a"], (now) => {
    if (state.writes === 0) return increment(now);
    holds.open();
    return done.opened.then(() => ({}));
  });
  await holds.opened;
  const release = () => {
    done.open();
    return holder;
  };
  return { bucket, queues, release };
}

test("a burst on hot keys needs few attempts", async (t) => {
  t.mock.method(Math, "random", () => 0); // Pauses alone must not resolve the conflicts.
  const { state, bucket, queues } = counters();
  const calls = Array.from({ length: 50 }, () => [
    bucket.transact(["g/a", "g/b"], increment),
    bucket.transact(["g/b", "g/a"], increment),
    ...Array.from({ length: 10 }, () => bucket.update("g/a", (it = 0) => it + 1)),
  ]);
  await Promise.all(calls.flat());
  deepEqual(state.values, { "g/a": 600, "g/b": 100 });
  ok(state.writes < 3 * 600, `${state.writes} writes`);
  equal(queues.size, 0);
});

test("calls that only read the same key stay concurrent", async (t) => {
  const { state, bucket } = counters();
  const { opened, open } = gate(t);
  const first = bucket.transact(["g/rate", "g/a"], (now) => opened.then(() => increment(now)));
  await bucket.transact(["g/rate", "g/b"], increment);
  open();
  await first;
  equal(state.writes, 2);
});

test("the holder of a turn can make calls from its function", { timeout: 30_000 }, async () => {
  const { state, bucket } = counters(1, { retryForMs: 5000 });
  await bucket.transact(["g/a"], async (now) => {
    if (state.writes === 1) {
      await bucket.update("g/a", (it = 0) => it + 1);
      await bucket.transact(["g/a"], increment);
    }
    return increment(now);
  });
  equal(state.values["g/a"], 3);
});

test("a change function can wait for another task's update", async (t) => {
  const { state, bucket } = counters(1, { retryForMs: 5000 });
  const holds = gate(t);
  const other = holds.opened.then(() => bucket.update("g/a", (it = 0) => it + 1));
  const result = await bucket.update("g/a", async (value = 0) => {
    if (state.writes === 1) {
      holds.open();
      await other;
    }
    return value + 1;
  });
  equal(result, 2);
});

test("a call makes its attempt without a turn when its period ends", async (t) => {
  const { bucket, release } = await held(t, { retryForMs: 200 });
  const { opened, open } = gate(t);
  // Their turns add up to more than the period.
  const stuck = Array.from({ length: 20 }, () =>
    bucket.transact(["g/a"], () => opened.then(() => ({}))),
  );
  equal(await bucket.update("g/a", (it = 0) => it + 1), 1);
  open();
  await Promise.all([release(), ...stuck]);
});

test("a call makes its attempt without a turn when the queue is full", async (t) => {
  const { bucket, queues, release } = await held(t);
  const [{ calls } = { calls: new Set() }] = queues.values();
  Object.defineProperty(calls, "size", { value: 10_001 });
  const update = bucket.update("g/a", (it = 0) => it + 1);
  equal([...calls].length, 1);
  equal(await update, 1);
  await release();
});

test("a failed check starts no queue", async () => {
  const { bucket, queues } = counters(1);
  const queued: string[][] = [];
  await bucket.transact(["g/rate", "g/a"], (now) => {
    queued.push([...queues.keys()].map((name) => JSON.parse(name)[1]));
    return increment(now);
  });
  deepEqual(queued, [[], ["g/a"]]);
});

test("new calls stop joining a queue after its conflicts are resolved", async (t) => {
  const { bucket, queues, release } = await held(t);
  const { opened, open } = gate(t);
  const reader = bucket.transact(["g/a"], () => opened.then(() => ({})));
  await release();
  await bucket.transact(["g/a"], () => ({}));
  equal(queues.size, 1); // The reader still has its turn.
  open();
  await reader;
});

test("a slow first attempt does not use up the retries", async (t) => {
  const advance = fastClock(t);
  const result = await counters(1).bucket.transact(["g/a"], (now) => {
    advance(100_000);
    return increment(now);
  });
  deepEqual(result, { "g/a": 1 });
});
