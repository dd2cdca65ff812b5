// Keeps the list of nodes up to date. Requests trigger it, so an idle client has no timer.

import type { Sender } from "./cluster.js";
import { nameOf, warn } from "./log.js";

const EVERY_MS = 30_000;
const AFTER_FAILURE_MS = 1000;

export class Discovery {
  #last = -Infinity;
  #isRunning = false;
  #hasNodeFailed = false;
  #warning = "";

  constructor(
    private readonly cluster: Sender,
    private readonly found: (addresses: string[]) => void,
  ) {}

  /** Call it after each attempt. It asks for the members in the background if that is due. */
  notice(hasNodeFailed: boolean): void {
    this.#hasNodeFailed ||= hasNodeFailed;
    const due = this.#last + (this.#hasNodeFailed ? AFTER_FAILURE_MS : EVERY_MS);
    if (!this.#isRunning && performance.now() >= due) this.#refresh();
  }

  async #refresh(): Promise<void> {
    this.#isRunning = true;
    this.#hasNodeFailed = false;
    try {
      const reply = await this.cluster.send({
        kind: "read",
        method: "GET",
        path: "/v1/cluster",
        expect: "members",
        retryForMs: 0,
      });
      const { members } = reply.json<{ members: { state: string; http_address: string }[] }>();
      this.found(members.filter((it) => it.state === "member").map((it) => it.http_address));
      this.#warning = "";
    } catch (error) {
      const warning = `cannot discover nodes, so the known ones stay in use: ${nameOf(error)}`;
      if (warning !== this.#warning) warn(warning);
      this.#warning = warning;
    }
    this.#last = performance.now();
    this.#isRunning = false;
  }
}
