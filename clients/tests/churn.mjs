// Cases of test_churn.py that need a mock in place of `fetch`: `node churn.mjs CASE`.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { Plimsoll } from "plimsoll";

const RESULT = "x".repeat(2000);
const streams = new Set();
const node = { subscriptionsMax: Infinity, streamsPeak: 0, results: 0, blockMs: 0 };
const held = () => [...streams].reduce((sum, { length }) => sum + length, 0);

globalThis.fetch = async (_, { body, headers, signal }) => {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, node.blockMs);
  const { subscriptions } = JSON.parse(body);
  const length = Math.min(subscriptions.length, node.subscriptionsMax - held());
  const stream = { length, token: headers.get("authorization") };
  node.streamsPeak = Math.max(node.streamsPeak, streams.add(stream).size);
  node.results += length;
  const events = subscriptions.map((_, subscription) => {
    const said = subscription < length ? { output: RESULT } : { status: 503, reason: "full" };
    return `data: ${JSON.stringify({ subscription, ...said })}\n\n`;
  });
  let heartbeat;
  const source = {
    start(sink) {
      sink.enqueue(Buffer.from(events.join("")));
      heartbeat = setInterval(() => sink.enqueue(Buffer.from("data: {}\n\n")), 1000);
    },
    cancel() {
      clearInterval(heartbeat);
      streams.delete(stream);
    },
  };
  signal.addEventListener("abort", source.cancel);
  return new Response(new ReadableStream(source));
};

const db = new Plimsoll(["http://127.0.0.1:1"], { token: "old", deadlineMs: 600_000 });
const stops = [];
const add = () => new Promise((done) => stops.push(db.subscribe("show", {}, ({ isConnected }) => isConnected && done())));
const addAtOnce = (length) => Promise.all(Array.from({ length }, add));

async function addSingly(count) {
  for (let n = 0; n < count; n++) await add();
}

async function until(condition) {
  while (!condition()) await sleep(5);
}

const cases = {
  // All tabs share six connections, so a usual page keeps to one and a huge one leaves two.
  async browser() {
    globalThis.location = { href: "http://127.0.0.1:1/" };
    await addSingly(200);
    assert.equal(node.streamsPeak, 1);
    await addAtOnce(800);
    node.results = 0;
    await addSingly(100);
    assert.ok(node.results <= 900, `${node.results} results for 100 newcomers`);
    while (stops.length < 3990) await addAtOnce(10);
    assert.equal(node.streamsPeak, 4);
  },

  // Otherwise the revocation of the old token would end subscriptions long after it was replaced.
  async token() {
    await addAtOnce(400);
    await addSingly(10);
    db.headers.Authorization = "Bearer new";
    await add();
    await until(() => held() === 411 && [...streams].every(({ token }) => token === "Bearer new"));
  },

  // A stopped subscription must not keep a newcomer out of a node that is at its limit.
  async full() {
    node.subscriptionsMax = 400;
    await addAtOnce(400);
    stops[0]();
    await add();
  },

  // The first request of a process loads its HTTP library, which blocks for long on a busy machine.
  async blocked() {
    node.blockMs = 700;
    await add();
    assert.equal(node.streamsPeak, 1);
  },
};

await cases[process.argv[2]]();
for (const stop of stops) stop();
await until(() => streams.size === 0);
