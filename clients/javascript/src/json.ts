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

/**
 * Like `JSON.stringify`, but writes a `bigint` as a number and bytes as `{"hex": ...}`, and throws a
 * `TypeError` for what that would turn into `null`, `{}` or nothing.
 */
export function stringify(value: unknown): string | undefined {
  return stringifyExactly(value, (name, item) => {
    if (item instanceof Uint8Array) return { hex: hex(item) };
    const what = formless(item);
    if (what === undefined) return item;
    throw new TypeError(`${name ? `\`${name}\`` : "the value"} is ${what}, which has no form in JSON; nothing was sent`);
  });
}

/** Names a value that JSON would lose. A node would take it for an absent argument, or an empty one. */
function formless(item: unknown): string | undefined {
  if (typeof item === "number") return Number.isFinite(item) ? undefined : String(item);
  if (typeof item === "function" || typeof item === "symbol") return `a ${typeof item}`;
  if (typeof item !== "object" || item === null || Array.isArray(item)) return undefined;
  if (item instanceof Date) return Number.isNaN(item.getTime()) ? "an invalid Date" : undefined;
  if (item instanceof Number || item instanceof String || item instanceof Boolean) return formless(item.valueOf());
  // A Map, a Set, a Promise and their kin keep their content outside of their properties.
  const kind = Object.prototype.toString.call(item).slice("[object ".length, -1);
  return kind === "Object" || "toJSON" in item ? undefined : `of type ${kind}`;
}
