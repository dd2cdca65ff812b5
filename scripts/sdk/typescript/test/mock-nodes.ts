// Nodes that exist only as a replacement for `fetch`.

import type { TestContext } from "node:test";
import { Client, type ClientOptions } from "dynamo-client";

export interface Seen {
  host: string;
  url: URL;
  method: string;
  headers: Headers;
  body: string;
  isProbe: boolean;
  /** Rejects when the client abandons the request. */
  hang(): Promise<never>;
}

/** Returning nothing means `success()`. */
export type Handler = (request: Seen) => unknown;

export function success(status = 200, body: object = { results: [1] }): Response {
  const headers = { "Dynamo-Context": "c", "Dynamo-Receipt": "r", ETag: '"1-a"' };
  return Response.json(body, { status, headers });
}

export function problem(status: number, code: string): Response {
  return Response.json({ type: `urn:dynamo:problem:${code}` }, { status });
}

export function mockClient(hosts: string, handle: Handler, options: ClientOptions = {}): Client {
  async function fetch(address: string, init: RequestInit): Promise<Response> {
    const url = new URL(address);
    const response = await handle({
      url,
      host: url.host,
      method: init.method ?? "GET",
      headers: new Headers(init.headers),
      body: await new Response(init.body).text(),
      isProbe: url.pathname === "/healthz",
      hang: () =>
        new Promise((_, reject) => {
          init.signal?.throwIfAborted();
          init.signal?.addEventListener("abort", () => reject(init.signal?.reason));
        }),
    });
    return response instanceof Response ? response : success();
  }
  return new Client(hosts.split(" "), { timeoutMs: 60_000, retryForMs: 60_000, ...options, fetch });
}

/** Holds requests until it is opened, or until the test ends. */
export function gate(t: TestContext): { opened: Promise<void>; open(): void } {
  let open = () => {};
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  t.after(() => open());
  return { opened, open };
}

/** Returns a function that advances `performance.now()`. */
export function fastClock(t: TestContext): (ms: number) => void {
  const now = performance.now.bind(performance);
  let skipped = 0;
  t.mock.method(performance, "now", () => now() + skipped);
  return (ms) => {
    skipped += ms;
  };
}
