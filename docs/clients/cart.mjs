// @ts-check
// A shopping cart that two devices change at the same time. Copy it into a project that has
// installed the library in scripts/sdk/typescript.
//
//     node cart.mjs 127.0.0.1:8101 127.0.0.1:8102
//     NODE_EXTRA_CA_CERTS=ca.pem node cart.mjs https://10.0.0.1:8100 https://10.0.0.2:8100
//
// A cart is a set of lines: `+ ID ITEM` for each addition, and `- ID ITEM` once it is removed. The
// union of two carts loses no addition and brings no removed item back.

import { randomUUID } from "node:crypto";
import { Client, text } from "dynamo-client";

/** @typedef {Set<string>} Cart */

/** @type {import("dynamo-client").Codec<Cart>} */
const codec = {
  contentType: text.contentType,
  encode: (cart) => text.encode([...cart].sort().join("\n")),
  decode: (stored) => new Set(text.decode(stored).split("\n").filter(Boolean)),
};

/** @param {Client} db */
async function main(db) {
  const carts = db.bucket("carts", codec, { merge });
  const key = `customer/${randomUUID()}`;
  await carts.update(key, (cart = new Set()) => add(add(cart, "eggs"), "milk"));

  // A phone and a tablet read the same cart. Then each of them writes, unaware of the other.
  const { value: cart = new Set(), context } = await carts.get(key);
  await carts.put(key, add(cart, "bread"), { context });
  await carts.put(key, remove(cart, "milk"), { context });
  const { siblings } = await carts.get(key);
  for (const sibling of siblings) console.log("side by side:", ...items(sibling));

  // The next update merges the siblings and replaces them.
  console.log("merged:", ...items(await carts.update(key, (cart = new Set()) => cart)));
}

/** @param {Cart[]} siblings @returns {Cart} */
const merge = (siblings) => new Set(siblings.flatMap((cart) => [...cart]));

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

const nodes = process.argv[2] ? process.argv.slice(2) : ["127.0.0.1:8101", "127.0.0.1:8102"];
await main(new Client(nodes, { token: process.env.DYNAMO_TOKEN }));
