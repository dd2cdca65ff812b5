// The requests that read or write several keys of one group atomically.

import { bodyOf, type Operation, type Target } from "./batch.js";
import type { Request, Sender } from "./cluster.js";
import { json, type Key, normalize, toJson } from "./encoding.js";
import { NotAppliedError } from "./errors.js";

export function checkBucket(name: string): void {
  if (name.startsWith(":+")) return;
  throw new TypeError(
    `snapshots and commits need a linearizable grouped bucket, such as :+bank, not ${name}`,
  );
}

/** Returns one object for each key. A node refuses repeated keys, so each is requested once. */
export async function readSnapshot<Found>(
  cluster: Sender,
  { path, query }: Target,
  keys: readonly Key[],
): Promise<Found[]> {
  const names = keys.map(normalize);
  const wanted = [...new Set(names)];
  if (!wanted.length) return [];
  const reply = await cluster.send({
    kind: "read",
    method: "POST",
    path,
    query: { ...query, snapshot: "true" },
    expect: "objects",
    headers: { "Content-Type": "application/json" },
    body: json().encode({ keys: wanted.map(toJson) }),
  });
  const { objects } = reply.json<{ objects: Found[] }>();
  if (objects.length !== wanted.length) {
    const counts = `${objects.length} objects for a snapshot of ${wanted.length} keys`;
    throw new NotAppliedError(`the node returned ${counts}`);
  }
  return names.map((name) => objects[wanted.indexOf(name)] as Found);
}

/** Returns the ETag of each put. */
export async function sendCommit(
  cluster: Sender,
  target: Target,
  operations: Operation[],
): Promise<string[]> {
  if (!operations.length) return [];
  const reply = await cluster.send({
    ...target,
    kind: kindOf(operations),
    method: "POST",
    expect: "etags",
    headers: { "Content-Type": "application/json" },
    body: bodyOf(operations),
  });
  return reply.json<{ etags: string[] }>().etags;
}

function kindOf(operations: Operation[]): Request["kind"] {
  const writes = operations.filter((it) => it.isWrite);
  if (!writes.length) return "read";
  // The first attempt replaces the version that a write requires. The version that a check
  // requires can match twice.
  return writes.some((it) => it.isRepeatable) ? "versioned write" : "one-time write";
}
