// The service that python/tests/test_services.py drives. Its argument is a listening socket.

import { once } from "node:events";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { Client, text } from "dynamo-client";
import { nodes, strict, token } from "./real-nodes.js";

type Call = [kind: string, key: string, lock: string];

/** A lock that is left behind must outlast the test. */
const LOCK_MS = 3_600_000;
const db = new Client(nodes, { token });

async function call([kind, key, lock]: Call, signal?: AbortSignal): Promise<unknown> {
  if (kind === "count") return db.typed("@counts", strict).counter(key).increment();
  const read = async () => (await db.bucket("sessions", text, strict).get(key)).value ?? null;
  return kind === "read" ? read() : db.lock(":locks", lock, read, { ttlMs: LOCK_MS, signal });
}

async function outcome(given: Call, deadline: number | null): Promise<object> {
  const signal = deadline ? AbortSignal.timeout(deadline * 1000) : undefined;
  const late = signal ? [once(signal, "abort").then(() => ({ error: "Deadline" }))] : [];
  const result = call(given, signal).then(
    (value) => ({ value }),
    ({ name, message }) => ({ error: name.replace(/Error$/, ""), message }),
  );
  return Promise.race([...late, result]);
}

createServer(async (request, response) => {
  const { calls, deadline } = (await json(request)) as { calls: Call[]; deadline: number | null };
  const outcomes = await Promise.all(calls.map((it) => outcome(it, deadline)));
  response.end(JSON.stringify({ process: process.pid, outcomes }));
}).listen({ fd: Number(process.argv[2]) });
