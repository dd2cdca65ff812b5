// Reads and changes a bucket's settings.

import { Backoff, type Sender } from "./cluster.js";
import { json } from "./encoding.js";
import type { Index } from "./indexes.js";
import { checkOptions } from "./options.js";

/** The settings that can be changed, under their names in the HTTP API. */
export interface Settings {
  profile: "business-logic" | "timestamp" | "read-engine" | "linearizable";
  reconciliation: "siblings" | "last-write-wins";
  r: number;
  w: number;
  durability: "synced" | "buffered";
  expiry_ms: number | null;
  quorum: "any" | "local";
  degraded: "refuse" | "serve";
  sla: { percentile: number; within_ms: number } | null;
  /** The retention of the change feed. `null` disables the feed. */
  changes_ms?: number | null;
}

export interface BucketSettings extends Settings {
  bucket: string;
  n: number;
  limits: { value_bytes_max: number; siblings_max: number };
  version: number;
  /** Absent if the bucket has none. */
  indexes?: Index[];
}

const NAMES = [
  ...["profile", "reconciliation", "r", "w", "durability", "expiry_ms"],
  ...["quorum", "degraded", "sla", "changes_ms"],
] as (keyof Settings)[];

/** A change reaches some nodes later than others, so this takes the newest of their answers. */
export async function readSettings(cluster: Sender, path: string): Promise<BucketSettings> {
  const answers = await Promise.all(askAll(cluster, path));
  return answers.reduce((newest, it) => (it.version > newest.version ? it : newest));
}

export async function changeSettings(
  cluster: Sender,
  path: string,
  changes: Partial<Settings>,
): Promise<BucketSettings> {
  checkOptions(changes, ...NAMES);
  // A PUT resets the settings that it omits.
  const wanted: Partial<Settings> = { ...(await readSettings(cluster, path)) };
  if (changes.profile && changes.profile !== wanted.profile) {
    for (const name of ["reconciliation", "r", "w"] as const) delete wanted[name];
  }
  const given = Object.entries(changes).filter(([, value]) => value !== undefined);
  const reply = await cluster.send({
    kind: "repeatable write",
    method: "PUT",
    path,
    expect: "profile",
    headers: { "Content-Type": "application/json" },
    body: json().encode({ ...wanted, ...Object.fromEntries(given) }),
  });
  const stored = reply.json<BucketSettings>();
  // The caller's next request may go to any node. The change is stored even if a node is down.
  const isBehind = (it: PromiseSettledResult<BucketSettings>) =>
    it.status === "fulfilled" && it.value.version < stored.version;
  const backoff = new Backoff(cluster.retryForMs);
  while ((await Promise.allSettled(askAll(cluster, path))).some(isBehind)) {
    if (!(await backoff.pause())) break;
  }
  return stored;
}

function askAll(cluster: Sender, path: string): Promise<BucketSettings>[] {
  return [...cluster.nodes].map(async (preferred) => {
    const request = { method: "GET", path, expect: "profile", preferred };
    return (await cluster.send({ kind: "read", ...request })).json<BucketSettings>();
  });
}
