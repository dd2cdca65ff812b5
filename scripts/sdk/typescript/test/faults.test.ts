// Concurrent writers, while one node is killed and then another is paused.

import { deepEqual, equal, rejects } from "node:assert/strict";
import { randomInt, randomUUID } from "node:crypto";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import {
  Client,
  ConditionFailedError,
  json,
  OutcomeUnknownError,
  UnavailableError,
} from "dynamo-client";
import { cluster, nodes, patient, strict, token, union, until } from "./real-nodes.js";

/** Each write adds a unique item, so the final value shows how often each write was applied. */
class Workload {
  readonly #acknowledged = new Set<string>();
  readonly #unknown = new Set<string>();

  constructor(
    readonly write: (item: string) => Promise<unknown>,
    readonly read: () => Promise<string[]>,
  ) {}

  async run(done: AbortSignal) {
    for (; !done.aborted; await sleep(20)) {
      const item = randomUUID();
      try {
        await this.write(item);
        this.#acknowledged.add(item);
      } catch (error) {
        const isRejected =
          error instanceof UnavailableError || error instanceof ConditionFailedError;
        if (error instanceof OutcomeUnknownError) this.#unknown.add(item);
        else if (!isRejected) throw error;
      }
    }
  }

  makeProgress() {
    const goal = this.#acknowledged.size + 6;
    return until(() => this.#acknowledged.size >= goal);
  }

  async verify() {
    const stored = await this.read();
    equal(stored.length, new Set(stored).size, "a write was applied twice");
    deepEqual(new Set(stored.filter((item) => !this.#unknown.has(item))), this.#acknowledged);
  }
}

const db = new Client(nodes, { token });
const reader = new Client(nodes, patient);

function cart(name: string): Workload {
  const open = (it: Client) => it.bucket(name, json<string[]>(), { ...strict, merge: union });
  return new Workload(
    (item) => open(db).update("k", (cart = []) => [...cart, item]),
    async () => (await open(reader).get("k")).value ?? [],
  );
}

/** Each transfer moves money between two accounts, and adds its item to a log in the same commit. */
async function transfers(): Promise<Workload> {
  type Transfer = [item: string, payer: string, payee: string];
  const open = (it: Client) => it.bucket(":+ts-faults", json<number | Transfer[]>());
  const accounts = ["acme/0", "acme/1", "acme/2"];
  const keys = ["acme/log", ...accounts];
  await open(reader).commit(
    keys.map((key, index) => ({ op: "put", key, value: index ? 100 : [] })),
  );
  const write = (item: string) =>
    open(db).transact(keys, (now) => {
      const total = accounts.reduce((sum, account) => sum + Number(now[account]), 0);
      equal(total, 300, "a snapshot shows part of a transfer");
      const index = randomInt(3);
      const [payer, payee] = [`acme/${index}`, `acme/${(index + 1) % 3}`];
      const log: Transfer[] = [...(now["acme/log"] as Transfer[]), [item, payer, payee]];
      return { [payer]: Number(now[payer]) - 1, [payee]: Number(now[payee]) + 1, "acme/log": log };
    });
  return new Workload(write, async () => {
    const [stored, ...balances] = (await open(reader).snapshot(keys)).map((entry) => entry.value);
    const log = stored as Transfer[];
    const balance = (it: string) =>
      log.reduce((sum, [, payer, payee]) => sum + +(it === payee) - +(it === payer), 100);
    deepEqual(balances, accounts.map(balance), "a transfer was applied in part");
    return log.map(([item]) => item);
  });
}

test("no write is lost or applied twice", async () => {
  const counts = (it: Client) => it.typed("@ts-faults", strict).hash("k");
  const increments = new Workload(
    (item) => counts(db).increment(item),
    async () => [...(await counts(reader).fields())].flatMap(([item, n]) => Array(+n).fill(item)),
  );
  const workloads = [cart("ts-faults"), cart(":ts-faults"), increments, await transfers()];
  const done = new AbortController();
  const writers = [...workloads, ...workloads].map((workload) => workload.run(done.signal));
  try {
    for (const fault of ["up", "kill 1", "up", "pause 2", "resume 2"]) {
      await cluster(...fault.split(" "));
      if (fault === "kill 1") {
        const refused = new Client(nodes[0], { ...patient, retryForMs: 0 });
        // The pool is shared, so a read first uses up any connection that it still has.
        await until(() =>
          counts(refused)
            .size()
            .catch((error) => /ECONNREFUSED/.test(error)),
        );
        const fresh = new Client(nodes[0], { ...patient, retryForMs: 0 });
        await rejects(counts(fresh).increment("refused"), UnavailableError);
      }
      for (const workload of workloads) await workload.makeProgress();
    }
  } finally {
    done.abort();
    await Promise.all(writers);
  }
  for (const workload of workloads) await workload.verify();
});
