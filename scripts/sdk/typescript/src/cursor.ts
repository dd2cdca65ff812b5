// The cursor of `page`: a key and a checksum, in base64url. The Python library has the same format.
// Nodes of older releases neither return nor accept a `cursor`, so the library makes its own.

import { Buffer } from "node:buffer";
import { createHash } from "node:crypto";
import { type Key, toBytes } from "./encoding.js";

const CHECKSUM_BYTES = 4;

/** What all pages of a range have in common. The bounds may change, for example with the time. */
export function cursorScope(bucket: string, order: string, prefix: Key): string {
  return `1 ${bucket} ${order} ${toBytes(prefix).toString("hex")} `;
}

export function toCursor(scope: string, key: Uint8Array): string {
  const checksum = createHash("sha256").update(scope).update(key).digest();
  return Buffer.concat([key, checksum.subarray(0, CHECKSUM_BYTES)]).toString("base64url");
}

export function fromCursor(scope: string, cursor: string): Uint8Array {
  const key = Buffer.from(cursor, "base64url").subarray(0, -CHECKSUM_BYTES);
  if (toCursor(scope, key) !== cursor) {
    throw new TypeError(
      "the cursor is damaged, or is from a page of another bucket, prefix or order",
    );
  }
  return key;
}
