// How `putMany` and `deleteMany` split and retry their operations.

import { deepEqual, equal, match, rejects } from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { type ClientOptions, text } from "dynamo-client";
import { mockClient, success } from "./mock-nodes.js";

type Step = string | string[];

const numbers = (length: number) => Array.from({ length }, (_, index) => `${index}`);
const outcomeOf = (it: object) => (it instanceof Error ? it.name.replace(/Error$/, "") : "ok");

function resultFor(step: string) {
  if (step === "ok") return { status: 204, context: "c" };
  const [status, code] = step.replace("busy", "503 overloaded").split(" ");
  const problem = { type: `urn:dynamo:problem:${code}`, retry_after_ms: step === "busy" ? 1e6 : 0 };
  return { status: Number(status), problem };
}

function scripted(script: Step[], name = "b", options: ClientOptions = {}) {
  const requests: { keys: string[]; headers: Headers }[] = [];
  const db = mockClient(
    "a",
    ({ isProbe, body, headers }) => {
      if (isProbe) return success();
      const keys: string[] = JSON.parse(body).operations.map((it: { key: string }) => it.key);
      const step = script[requests.push({ keys, headers }) - 1] ?? keys.map(() => "ok");
      if (step === "drop") throw new Error("reset");
      if (Array.isArray(step)) return success(200, { results: step.map(resultFor) });
      const { status, problem } = resultFor(step);
      return Response.json(problem, { status });
    },
    options,
  );
  return { db, bucket: db.bucket(name, text), requests };
}

test("the shared cases of batches", async (t) => {
  for (const it of JSON.parse(readFileSync("batches.json", "utf8"))) {
    await t.test(JSON.stringify(it), async () => {
      const { bucket, requests } = scripted(it.responses, it.puts === "plain" ? "b" : ":b");
      const onlyIf = it.puts === "versioned" ? { etag: '"1-a"' } : undefined;
      const outcomes = await bucket
        .putMany([..."abc"].map((key) => [key, "v", { onlyIf }] as const))
        .then(
          (versions) => versions.map(() => "ok"),
          (error) => error.results.map(outcomeOf),
        );
      const sent = requests.map((it) => `${it.headers.get("Dynamo-Attempt")} ${it.keys.join("")}`);
      deepEqual([sent, outcomes], [it.requests, it.outcomes]);
      const ids = new Set(requests.map((it) => it.headers.get("Idempotency-Key")));
      equal(ids.size, sent.filter((it) => it.startsWith("1")).length);
    });
  }
});

test("entries are split by count and by size", async () => {
  const { bucket, requests } = scripted([]);
  deepEqual(await bucket.deleteMany([]), []);
  equal((await bucket.deleteMany(numbers(2001))).length, 2001);
  const large = "x".repeat(300_000);
  await bucket.putMany({ a: large, b: large, c: large, d: "x".repeat(2 ** 21), e: "" });
  deepEqual(
    requests.map((it) => it.keys.length),
    [1000, 1000, 1, 2, 1, 1, 1],
  );
});

test("an outage ends the call, and keeps the earlier results", async () => {
  const { bucket, requests } = scripted([Array(1000).fill("ok"), "busy"]);
  const error = await bucket.deleteMany(numbers(2001)).catch((error) => error);
  match(error.message, /1001 of 2001 writes failed.* 1000: .*overloaded/);
  deepEqual(error.results.map(outcomeOf), [
    ...Array(1000).fill("ok"),
    ...Array(1001).fill("Unavailable"),
  ]);
  equal(requests.length, 2);
});

test("a node without the route is explained", async () => {
  await rejects(
    scripted(["404 not-found"]).bucket.deleteMany(["a"]),
    /need nodes of release 0.1.6/,
  );
});

test("a bad entry is rejected before anything is sent", async () => {
  const { bucket, requests } = scripted([]);
  for (const key of ["", "k".repeat(1025)]) {
    await rejects(bucket.deleteMany([...numbers(1000), key]), /1 to 1024 bytes/);
  }
  await rejects(bucket.putMany({ k: "v" }, { ttlMs: Infinity }), /finite/);
  equal(requests.length, 0);
});

test("a bad option is rejected with its key", async () => {
  const { bucket, requests } = scripted([], ":b");
  const ttls = [0, -1, 1e20].map((ttlMs) => ({ ttlMs }));
  const texts = ["", "é", "c".repeat(4097), `${"c,".repeat(16)}c`];
  const contexts = texts.map((context) => ({ context }));
  for (const options of [...ttls, ...contexts, { onlyIf: { etag: "1-a" } }]) {
    await rejects(
      bucket.putMany([
        ["a", "v"],
        ["k", "v", options],
      ]),
      /entry k is invalid/,
    );
  }
  equal(requests.length, 0);
});

test("only three unretried batches in a row are an outage", async () => {
  const { bucket } = scripted(["drop", Array(1000).fill("ok"), "drop", "drop", "drop"], ":b");
  const { results } = await bucket.deleteMany(numbers(5001)).catch((error) => error);
  deepEqual(
    numbers(6).map((batch) => outcomeOf(results[1000 * +batch])),
    ["OutcomeUnknown", "ok", ...Array(3).fill("OutcomeUnknown"), "Unavailable"],
  );
});

test("a failing token function does not hide the results", async () => {
  const tokens = ["t"];
  const token = () => tokens.pop() ?? Promise.reject(new Error("no file"));
  const { bucket } = scripted([], "b", { token });
  const error = await bucket.deleteMany(numbers(1001)).catch((error) => error);
  match(error.message, /token function.*no file/);
  deepEqual(error.results.map(outcomeOf), [...Array(1000).fill("ok"), "NotApplied"]);
});

test("a typed delete is not repeated", async () => {
  await rejects(scripted(["drop"]).db.typed("@b").deleteMany(["a"]), /may have been applied/);
});
