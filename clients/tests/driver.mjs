// Runs the suite's jobs on the JavaScript client. driver.py describes the protocol.

import { createInterface } from "node:readline";

import { Plimsoll } from "plimsoll";

function decode(_, item) {
  // A Buffer, because that has a `toJSON` which the client must not use.
  if (item?.$bytes !== undefined) return Buffer.from(item.$bytes, "hex");
  return item?.$int === undefined ? item : BigInt(item.$int);
}

function encode(_, item) {
  if (item instanceof Uint8Array) return { $bytes: Buffer.from(item).toString("hex") };
  return typeof item === "bigint" ? { $int: String(item) } : item;
}

async function invoke(db, method, args) {
  const found = [];
  if (method === "scan") {
    if (args[1]?.table) Object.assign(args[1], { from: args[1].start, to: args[1].end });
    for await (const entry of db.scan(...args)) found.push(entry);
  } else if (method === "live") {
    for await (const output of db.live(args[0], args[1])) {
      if (found.push(output) > args[2].length) break;
      await db.call(...args[2][found.length - 1]);
    }
  } else if (method === "watch") {
    for await (const { changes, place } of db.watch(args[0], args[1])) {
      found.push(...changes.map((change) => ({ ...change, cursor: place })));
      if (found.length >= args[2]) break;
    }
  } else {
    return db[method](...args);
  }
  return found;
}

async function run({ nodes, options, calls }) {
  const db = new Plimsoll(nodes, { token: options.token, deadlineMs: options.deadline * 1000 });
  const results = [];
  for (const [method, ...args] of calls) {
    try {
      results.push({ value: (await invoke(db, method, args)) ?? null });
    } catch (error) {
      const { message, status, answer, id = null, detail = null } = error;
      results.push({ error: error.constructor.name, message, status, answer, id, detail });
    }
  }
  return results;
}

for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await Promise.all(JSON.parse(line, decode).map(run)), encode));
}
