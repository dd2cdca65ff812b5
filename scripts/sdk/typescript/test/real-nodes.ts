// The three nodes that `cargo xtask sdk` has started. They require a token.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

export const run = promisify(execFile);
export const env = (name: string) => process.env[name] ?? assert.fail(`${name} is not set`);
export const nodes = env("SDK_NODES").split(" ") as [string, string, string];
export const token = env("SDK_TOKEN");
export const patient = { token, timeoutMs: 30_000, retryForMs: 60_000 };
export const strict = { strict: true };
export const union = (carts: string[][]) => [...new Set(carts.flat())].sort();

export async function cluster(...command: string[]): Promise<void> {
  await run(env("SDK_XTASK"), ["cluster", "--dir", env("SDK_CLUSTER"), ...command]);
}

export async function until(condition: () => unknown): Promise<void> {
  const deadline = performance.now() + 120_000;
  while (!(await condition())) {
    assert(performance.now() < deadline, "the condition did not become true");
    await sleep(20);
  }
}

export async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const found = [];
  for await (const item of items) found.push(item);
  return found;
}
