/** JSON that keeps 64-bit integers exact and carries bytes. */

import { parse as parseExactly, stringify as stringifyExactly } from "lossless-json";

export function hex(bytes: Uint8Array): string {
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

function parseNumber(text: string): number | bigint {
  const number = Number(text);
  return Number.isSafeInteger(number) || /[.e]/i.test(text) ? number : BigInt(text);
}

/** Like `JSON.parse`, but an integer that a `number` would round becomes a `bigint`. */
export function parse(text: string): unknown {
  // The built-in parser is much faster, and exact below 16 digits.
  return /(?:^|[\s:,[])-?\d{16}/.test(text) ? parseExactly(text, null, parseNumber) : JSON.parse(text);
}

/** Like `JSON.stringify`, but writes a `bigint` as a number and bytes as `{"hex": ...}`. */
export function stringify(value: unknown): string | undefined {
  return stringifyExactly(value, (_, item) => (item instanceof Uint8Array ? { hex: hex(item) } : item));
}
