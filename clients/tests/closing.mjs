// Every way to end an iteration whose `next()` is waiting. The process exits only if nothing stays open.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { Plimsoll } from "plimsoll";

const [url, key] = process.argv.slice(2);
const options = { deadlineMs: 600_000 };
const [db, offline] = [new Plimsoll([url], options), new Plimsoll([url], options)];
const start = await db.put(key, "one");
await db.put(key, "two");
const real = fetch;

for (const client of [db, offline]) {
  globalThis.fetch = client === db ? real : () => Promise.reject(new TypeError("offline"));
  const kinds = [(how) => client.live("show", { key, viewer: 1 }, how), (how) => client.watch(key, start, how)];
  for (const open of kinds) {
    for (const way of ["return", "throw", "signal"]) {
      const control = new AbortController();
      const iterator = open({ signal: control.signal });
      if (client === db) assert.equal((await iterator.next()).done, false);
      const waiting = iterator.next();
      await sleep(5);
      if (way === "return") assert.equal((await iterator.return()).done, true);
      else if (way === "throw") await assert.rejects(iterator.throw(new RangeError()), RangeError);
      else control.abort();
      assert.equal((await waiting).done, true);
    }
    assert.equal((await open({ signal: AbortSignal.abort() }).next()).done, true);
  }
}

globalThis.fetch = real;
// A watch that has connected, but is never iterated.
const unused = db.watch(key);
await db.get(key);
await unused.return();

const control = new AbortController();
const update = await new Promise((resolve) => db.subscribe("show", { key, viewer: 1 }, resolve, control));
assert.deepEqual([update.output, update.isConnected, typeof update.at], [[1, "two"], true, "string"]);
control.abort();
