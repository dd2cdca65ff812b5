// @ts-check
// A shopping cart that two devices change at the same time. Needs Node.js 18.
//
//     node cart.mjs 127.0.0.1:8101 127.0.0.1:8102
//     NODE_EXTRA_CA_CERTS=ca.pem node cart.mjs https://10.0.0.1:8100 https://10.0.0.2:8100
//
// A cart is a set of lines: `+ ID ITEM` for each addition, and `- ID ITEM` once it is removed. The
// union of two carts loses no addition and brings no removed item back.
//
// The class Bucket knows nothing of carts: copy it.

import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";

/** @typedef {Set<string>} Cart */

async function main() {
  const nodes = process.argv.slice(2);
  const carts = new Bucket("carts", nodes.length ? nodes : ["127.0.0.1:8101", "127.0.0.1:8102"]);
  const key = `customer/${randomUUID()}`;
  let { versions, context } = await carts.get(key);
  await carts.put(key, encode(add(add(merge(versions), "eggs"), "milk")), context);

  // A phone and a tablet read the same cart. Then each of them writes, unaware of the other.
  ({ versions, context } = await carts.get(key));
  const cart = merge(versions);
  await carts.put(key, encode(add(cart, "bread")), context);
  await carts.put(key, encode(remove(cart, "milk")), context);

  // Neither write covers the other, so the bucket keeps both versions.
  ({ versions, context } = await carts.get(key));
  for (const version of versions) console.log("side by side:", ...items(merge([version])));

  // This context covers both versions, so the merged cart replaces them.
  await carts.put(key, encode(merge(versions)), context);
  ({ versions } = await carts.get(key));
  for (const version of versions) console.log("merged:", ...items(merge([version])));
}

/** @param {string[]} versions @returns {Cart} */
const merge = (versions) => new Set(versions.join("\n").split("\n").filter(Boolean));

/** @param {Cart} cart */
const encode = (cart) => [...cart].sort().join("\n");

/** @param {Cart} cart @param {string} item @returns {Cart} */
const add = (cart, item) => new Set([...cart, `+ ${randomUUID()} ${item}`]);

/** @param {Cart} cart @param {string} item @returns {Cart} */
function remove(cart, item) {
  const lines = [...cart].filter((line) => itemOf(line) === item);
  return new Set([...cart, ...lines.map((line) => `-${line.slice(1)}`)]);
}

/** @param {Cart} cart */
function items(cart) {
  const kept = [...cart].filter((line) => line[0] === "+" && !cart.has(`-${line.slice(1)}`));
  return kept.map(itemOf).sort();
}

/** @param {string} line */
const itemOf = (line) => line.split(" ").slice(2).join(" ");

const ATTEMPTS = 6;
const TIMEOUT_MS = 5000; // A node answers within 2 seconds, if only to say that it failed.

/** Reads and writes the text values of one bucket, through any of the nodes. */
class Bucket {
  /** @param {string} name @param {string[]} nodes */
  constructor(name, nodes) {
    this.name = name;
    this.nodes = nodes.map((node) => (node.includes("://") ? node : `http://${node}`));
  }

  /**
   * Returns every version of the value, and the context that covers them all.
   * @param {string} key
   * @returns {Promise<{ versions: string[], context: string }>}
   */
  async get(key) {
    const { status, headers, body } = await this.#request("GET", key);
    const context = headers.get("Dynamo-Context") ?? "";
    if (status === 200) return { versions: [body], context };
    if (status === 300) {
      /** @type {{ siblings: { value: string }[] }} */
      const { siblings } = JSON.parse(body);
      const text = siblings.map(({ value }) => Buffer.from(value, "base64").toString());
      return { versions: text, context };
    }
    if (status === 404) return { versions: [], context };
    throw new Error(`cannot get ${key}: ${status} ${body}`);
  }

  /**
   * Replaces the versions that the context covers, and no others.
   * @param {string} key @param {string} value @param {string} context
   */
  async put(key, value, context) {
    // All attempts carry the same Idempotency-Key, so that they write one version.
    const headers = {
      "Content-Type": "text/plain; charset=utf-8",
      "Dynamo-Context": context,
      "Idempotency-Key": randomUUID(),
    };
    const { status, body } = await this.#request("PUT", key, headers, value);
    if (status !== 204) throw new Error(`cannot put ${key}: ${status} ${body}`);
  }

  /**
   * Asks one node after another, with growing pauses, until one of them can answer.
   * @param {string} method @param {string} key
   * @param {Record<string, string>} [headers] @param {string} [value]
   */
  async #request(method, key, headers = {}, value) {
    const path = `/v1/kv/${this.name}/${encodeURIComponent(key)}`;
    const token = process.env.DYNAMO_TOKEN;
    if (token) headers = { ...headers, Authorization: `Bearer ${token}` };
    for (let attempt = 1; ; attempt++) {
      const [node, ...others] = this.nodes;
      // The node need not look for earlier attempts of a first one.
      headers = { ...headers, "Dynamo-Attempt": String(attempt) };
      try {
        const signal = AbortSignal.timeout(TIMEOUT_MS);
        const options = { method, headers, body: value, signal };
        const response = await fetch(node + path, options);
        const body = await response.text();
        const { status } = response;
        if ((status !== 503 && status !== 504) || attempt === ATTEMPTS) {
          return { status, headers: response.headers, body };
        }
      } catch (error) {
        if (attempt === ATTEMPTS) throw error;
      }
      // This node goes to the end of the list, and later requests begin with the next one.
      if (this.nodes[0] === node) this.nodes = [...others, node];
      await sleep(Math.random() * 50 * 2 ** attempt);
    }
  }
}

await main();
