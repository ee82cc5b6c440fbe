// Runs the suite's jobs on the JavaScript client. driver.py describes the protocol.

import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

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

// As under a framework that caches every response unless the request forbids it.
const plainFetch = fetch;
globalThis.fetch = (url, init) => {
  if (init.cache !== "no-store") throw new Error(`a cache may answer ${url}`);
  return plainFetch(url, init);
};

const now = Date.now;
const subscriptions = new Map();

function subscribe(db, label, name, args) {
  const updates = [];
  const stop = db.subscribe(name, args, ({ output = null, error, isConnected }) => {
    updates.push({ output, error: error?.constructor.name ?? null, connected: isConnected, status: error?.status ?? null });
  });
  subscriptions.set(label, { updates, stop });
}

async function until(label, fields) {
  const { updates } = subscriptions.get(label);
  const matches = (update) => Object.entries(fields).every(([name, value]) => update[name] === value);
  while (!updates.some(matches)) await sleep(5);
  return updates.splice(0, updates.findIndex(matches) + 1);
}

async function meet(node, key) {
  const direct = new Plimsoll([node], { deadlineMs: 90_000 });
  await direct.put(key, "waiting");
  while (await direct.get(key)) await sleep(20);
}

async function invoke(db, method, args) {
  if (method === "meet") return meet(...args);
  if (method === "subscribe") return subscribe(db, ...args);
  if (method === "until") return until(...args);
  if (method === "stop") return subscriptions.get(args[0]).stop();
  if (method === "late") {
    const watch = db.watch(args[0]);
    await db.put(args[0], "late");
    const { value } = await watch.next();
    await watch.return();
    return value.changes;
  }
  const found = [];
  if (method === "skew") {
    Date.now = () => now() + 1000 * args[0];
  } else if (method === "scan") {
    if (args[1]?.table) Object.assign(args[1], { from: args[1].start, to: args[1].end });
    for await (const entry of db.scan(...args)) found.push(entry);
  } else if (method === "live") {
    for await (const output of db.live(args[0], args[1])) {
      if (found.push(output) > args[2].length) break;
      const call = args[2][found.length - 1];
      if (call.length > 0) await db.call(...call);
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
  for (const { stop } of subscriptions.values()) stop();
  return results;
}

for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await Promise.all(JSON.parse(line, decode).map(run)), encode));
}
