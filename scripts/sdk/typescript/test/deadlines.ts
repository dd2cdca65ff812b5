// An abandoned attempt at a write must expire before anything can follow it.

import { deepEqual, equal, ok, rejects } from "node:assert/strict";
import { test } from "node:test";
import { type ClientOptions, OutcomeUnknownError, text } from "dynamo-client";
import { fastClock, type Handler, mockClient, problem, type Seen, success } from "./mock-nodes.js";

const HOUR = 3_600_000;

/** Enforces deadlines, with a clock that is decades away from the client's. */
class TimedNode {
  offset = 1e12;
  /** Each write's deadline, and the time of its arrival. */
  readonly writes: { deadline: number; arrived: number }[] = [];
  /** What happens to the next writes. */
  readonly faults: Handler[] = [];
  inTransit = () => {};

  get now(): number {
    return Math.floor(performance.now() + this.offset);
  }

  client(options: ClientOptions = {}) {
    return mockClient("a", (request) => this.#handle(request), options);
  }

  async #handle(request: Seen): Promise<Response> {
    const deadline = Number(request.headers.get("Dynamo-Deadline") ?? undefined);
    let response: unknown;
    if (request.method !== "GET") {
      this.writes.push({ deadline, arrived: this.now });
      response = await this.faults.shift()?.(request);
    }
    if (response instanceof Response) return response;
    const answer = deadline < this.now ? problem(503, "deadline-passed") : success();
    if (request.headers.has("Dynamo-Deadline")) answer.headers.set("Dynamo-Time", `${this.now}`);
    this.inTransit();
    return answer;
  }
}

const broken = () => Promise.reject(new Error("the connection broke"));
const proxyPage = () => new Response("<html>", { status: 502 });

test("a new client's first attempt expires before its retry", async () => {
  for (const fault of [(request: Seen) => request.hang(), broken, proxyPage]) {
    const node = new TimedNode();
    node.faults.push(fault);
    await node.client({ timeoutMs: 1 }).bucket("b", text).put("k", "v");
    const [first, retry] = node.writes;
    ok(first && retry && first.deadline < retry.arrived);
  }
});

test("an attempt expires before its unknown outcome is reported", async () => {
  const node = new TimedNode();
  node.faults.push(broken);
  const counter = node.client({ timeoutMs: 1 }).typed("@b").counter("k");
  await rejects(counter.increment(), OutcomeUnknownError);
  ok(node.writes.length && node.writes.every(({ deadline }) => deadline < node.now));
});

test("a retry does not wait for an attempt that can do no harm", async () => {
  const node = new TimedNode();
  const db = node.client();
  node.faults.push(() => problem(504, "outcome-unknown"));
  await db.bucket("b", text).put("k", "v");
  node.faults.push(broken);
  await db.bucket(":b", text).put("k", "v", { onlyIf: { etag: '"1-a"' } });
  equal(node.writes.filter(({ deadline }) => deadline > node.now).length, 4);
});

test("the estimate follows steps of the clock, but not slow responses", async (t) => {
  const [node, skip] = [new TimedNode(), fastClock(t)];
  const bucket = node.client().bucket("b", text);
  /** How many minutes each attempt at a put was given. */
  async function minutes(): Promise<number[]> {
    node.writes.length = 0;
    await bucket.put("k", "v");
    return node.writes.map(({ deadline, arrived }) => Math.round((deadline - arrived) / 60_000));
  }
  deepEqual(await minutes(), [1]);
  node.inTransit = () => skip(55_000);
  node.offset -= 10; // Nodes disagree slightly.
  await bucket.get("k");
  node.inTransit = () => {};
  deepEqual(await minutes(), [1]);
  node.offset += HOUR;
  deepEqual(await minutes(), [-59, 1]);
  node.offset -= HOUR;
  await bucket.get("k");
  deepEqual(await minutes(), [1]);
  skip(HOUR);
  node.offset -= HOUR;
  deepEqual(await minutes(), [1]);
});

test("a node without deadlines is asked for the time once, but a proxy's error is no answer", async () => {
  const seen: string[] = [];
  const db = mockClient("a", ({ method, headers }) => {
    seen.push(`${method} ${headers.get("Dynamo-Deadline")}`);
    return seen.length === 1 ? proxyPage() : success();
  });
  await db.bucket("b", text).put("k", "v");
  await db.bucket("b", text).put("k", "v");
  deepEqual(seen, ["GET none", "GET none", "PUT none", "PUT none"]);
});
