// How values and keys are written in requests.

import { Buffer, isUtf8 } from "node:buffer";
import { checkEnd } from "./options.js";

export type Key = string | Uint8Array;
export type JsonString = string | { base64: string };

/** Converts between an application's values and stored bytes. */
export interface Codec<T> {
  contentType: string;
  encode(value: T): Uint8Array;
  decode(stored: Uint8Array): T;
}

const LONE_SURROGATE = /\p{Surrogate}/u;
const ESCAPED_BYTE = /([\udc80-\udcff])/u;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|\d[\d.eE+-]*/g;
const decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export const bytes: Codec<Uint8Array> = {
  contentType: "application/octet-stream",
  encode(value) {
    if (!(value instanceof Uint8Array)) throw new TypeError("expected a Uint8Array");
    return new Uint8Array(value); // A retry must send the same bytes, even if the caller reuses them.
  },
  decode: (stored) => new Uint8Array(stored),
};

export const text: Codec<string> = {
  contentType: "text/plain; charset=utf-8",
  encode(value) {
    if (typeof value !== "string" || LONE_SURROGATE.test(value)) {
      throw new TypeError("expected a well-formed string");
    }
    return Buffer.from(value);
  },
  decode: (stored) => decoder.decode(stored),
};

/** Stored values are assumed to be of type `T`. To validate them, write your own codec. */
export function json<T = unknown>(...extra: []): Codec<T> {
  checkEnd(extra);
  return {
    contentType: "application/json",
    encode(value) {
      if (value === undefined) throw new TypeError("undefined cannot be stored as JSON");
      return text.encode(JSON.stringify(value, rejectLossy));
    },
    decode: (stored) => parseExactly(text.decode(stored)),
  };
}

/** Rejects an integer that would be written back with other digits. */
function parseExactly<T>(source: string): T {
  const value = JSON.parse(source);
  if (!/\d{16}/.test(source)) return value; // Every shorter integer is safe.
  for (const [token] of source.matchAll(STRING_OR_NUMBER)) {
    if (/^\d+$/.test(token) && String(Number(token)) !== token) {
      throw new RangeError(`a number cannot preserve the integer ${token}; use another codec`);
    }
  }
  return value;
}

/** `JSON.stringify` would silently turn these into `{}` or `null`. */
function rejectLossy(_: string, value: unknown): unknown {
  if (typeof (value as PromiseLike<unknown> | null | undefined)?.then === "function") {
    throw new TypeError("a promise cannot be stored as JSON; await it first");
  }
  const isLossy =
    typeof value === "number"
      ? !Number.isFinite(value)
      : value instanceof Set || value instanceof Map;
  if (isLossy) throw new TypeError(`${value} cannot be stored as JSON`);
  return value;
}

export function toBytes(key: Key): Buffer {
  if (key instanceof Uint8Array) return Buffer.from(key);
  if (typeof key !== "string") throw new TypeError("expected a string or a Uint8Array");
  const encode = (part: string) =>
    ESCAPED_BYTE.test(part) ? Uint8Array.of(part.charCodeAt(0) - 0xdc00) : text.encode(part);
  return Buffer.concat(key.split(ESCAPED_BYTE).map(encode));
}

export function percentEncode(key: Key): string {
  const encode = (byte: string) => `%${byte.charCodeAt(0).toString(16).padStart(2, "0")}`;
  return toBytes(key)
    .toString("latin1")
    .replace(/[^\w.~-]/g, encode);
}

export function percentDecode(encoded: string): Uint8Array {
  const decode = (_: string, hex: string) => String.fromCharCode(Number.parseInt(hex, 16));
  return Buffer.from(encoded.replace(/%(..)/g, decode), "latin1");
}

export function toSegment(name: Key): string {
  const segment = percentEncode(name);
  if (["", ".", ".."].includes(segment)) {
    throw new TypeError(
      `"${segment}" cannot be a key or bucket name, because a URL cannot contain it`,
    );
  }
  return segment;
}

export function toJson(key: Key): JsonString {
  const raw = toBytes(key);
  return isUtf8(raw) ? raw.toString() : { base64: raw.toString("base64") };
}

/** In a string that is not UTF-8, bytes above 127 become U+DC80 to U+DCFF, so it can be sent back. */
export function fromJson(found: JsonString): string {
  if (typeof found === "string") return found;
  const escaped = (byte: string) => String.fromCharCode(0xdc00 + byte.charCodeAt(0));
  return atob(found.base64).replace(/[\x80-\xff]/g, escaped);
}

/** The key as the library returns it. All spellings of the same bytes have the same result. */
export function normalize(key: Key): string {
  return fromJson(toJson(key));
}
