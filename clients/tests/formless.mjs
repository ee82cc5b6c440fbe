// Arguments that JSON would lose. Nothing may be sent for them.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";

import { Plimsoll } from "plimsoll";

// On a busy machine the client sends a request again, and aborts the attempt that loses.
const bodies = new Set();
const node = createServer(async (request, response) => {
  try {
    bodies.add(await text(request));
  } catch {
    return;
  }
  response.setHeader("Content-Type", "application/json");
  response.end('{"outcome":"committed","timestamp":"1"}');
});
await once(node.listen(0, "127.0.0.1"), "listening");
const db = new Plimsoll([`http://127.0.0.1:${node.address().port}`], { deadlineMs: 90_000 });

const numbers = [Number("3,00"), Infinity, -Infinity, new Number(NaN), new Date("never")];
const others = [new Map([["a", 1]]), new Set([1]), Promise.resolve(300), new ArrayBuffer(1), () => 300, Symbol()];
for (const cents of [...numbers, ...others]) {
  const error = { name: "TypeError", message: /`cents` is .*no form in JSON/ };
  await assert.rejects(db.call("refund", { orders: [{ cents }] }), error);
  await assert.rejects(db.query("refund", { cents }), error);
  await assert.rejects(db.scan([{ cents }], { table: "refunds" }).next(), error);
  assert.throws(() => db.subscribe("refund", { cents }, () => {}), error);
}
assert.deepEqual([...bodies], []);

class Money {
  cents = 300;
}
await db.call("refund", { a: new Money(), b: new Date(0), c: new URL("a:b"), d: undefined, e: null });
assert.deepEqual([...bodies], ['{"a":{"cents":300},"b":"1970-01-01T00:00:00.000Z","c":"a:b","e":null}']);
node.close();
