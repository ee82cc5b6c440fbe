/**
 * A client of Plimsoll over HTTP (docs/reference/http.md). It needs `fetch`, as in browsers, Node.js 18, Deno and Bun, and nothing else.
 *
 *     import { Plimsoll } from "./plimsoll.js";
 *
 *     const bank = new Plimsoll(["http://127.0.0.1:7480", "http://127.0.0.1:7481"]);
 *     await bank.put("greeting", "hello");
 *     await bank.call("bank.transfer", { from: "ann", to: "bob", amount: 30 });
 *
 * For `https://` the runtime must trust the cluster's authority: in Node.js, set NODE_EXTRA_CA_CERTS to its certificate.
 *
 * When a node does not answer, the client asks the next one. A transaction keeps its id, so it takes effect once however often it is sent.
 * `tsc --checkJs` checks the types. Those for TypeScript are in `plimsoll.d.ts`.
 */

/** @typedef {string | { hex: string }} Bytes A key or value: text, or the digits of bytes that are no text. */
/** @typedef {{ timestamp: string, key: Bytes, value: Bytes | null }} Change The value is null if the key was deleted. */

/** There is no answer. `status` is that of HTTP, or null if no node answered. `answer` has the reason. */
export class Failed extends Error {
  /** @param {number | null} status @param {any} answer */
  constructor(status, answer) {
    super(answer.reason ?? "no answer");
    this.status = status;
    this.answer = answer;
  }
}

/** The transaction was refused, and changed nothing. */
export class Aborted extends Failed {}

/** The transaction may take effect or not: send it again under the id in `answer`, or ask for its status. */
export class Unknown extends Failed {}

/** The id of a transaction: a UUID of version 7. */
export function newId() {
  const random = [...crypto.getRandomValues(new Uint8Array(10))];
  random[0] = (random[0] & 0x0f) | 0x70;
  random[2] = (random[2] & 0x3f) | 0x80;
  const rest = random.map((byte) => byte.toString(16).padStart(2, "0")).join("");
  const digits = Date.now().toString(16).padStart(12, "0") + rest;
  return digits.replace(/^(.{8})(.{4})(.{4})(.{4})(.{12})$/, "$1-$2-$3-$4-$5");
}

const pause = (/** @type {number} */ ms) => new Promise((resolve) => setTimeout(resolve, ms));
const path = (/** @type {string} */ key) => "/v1/kv/" + encodeURIComponent(key).replaceAll("%2F", "/");

export class Plimsoll {
  /**
   * @param {string[]} nodes Where nodes answer, as in `http://127.0.0.1:7480`.
   * @param {{ token?: string, deadlineMs?: number }} [options] The deadline is how long a call tries all nodes.
   */
  constructor(nodes, { token, deadlineMs = 10_000 } = {}) {
    if (nodes.length === 0) throw new TypeError("give a node at least, as in http://127.0.0.1:7480");
    this.nodes = [...nodes];
    /** @type {Record<string, string>} */
    this.headers = token ? { Authorization: "Bearer " + token } : {};
    this.deadlineMs = deadlineMs;
  }

  /**
   * Runs a transaction by its thunk's name, as `bank.transfer` or `bank.transfer@2`. Returns its output.
   * @param {string} thunk @param {any} args @param {string} [id]
   */
  async call(thunk, args, id) {
    return (await this.#submit("POST", "/v1/call/" + thunk, JSON.stringify(args), id)).output;
  }

  /**
   * Several operations as one, such as `{ add: { key: "n", number: 1 } }`. Returns what each gave.
   * @param {object[]} operations @param {string} [id] @returns {Promise<any[]>}
   */
  async operations(operations, id) {
    return (await this.#submit("POST", "/v1/txn", JSON.stringify({ operations }), id)).output;
  }

  /** Writes a text or bytes. Returns the timestamp. @param {string} key @param {string | Uint8Array} value @param {string} [id] @returns {Promise<string>} */
  async put(key, value, id) {
    return (await this.#submit("PUT", path(key), value, id)).timestamp;
  }

  /** Returns whether there was a value. @param {string} key @param {string} [id] @returns {Promise<boolean>} */
  async delete(key, id) {
    return (await this.#submit("DELETE", path(key), undefined, id)).removed;
  }

  /** The bytes at a key, or null. @param {string} key @param {string} [mode] */
  async get(key, mode = "strict") {
    try {
      const answer = await this.#send("GET", path(key) + "?mode=" + mode);
      return new Uint8Array(await answer.arrayBuffer());
    } catch (error) {
      if (error instanceof Failed && error.status === 404) return null;
      throw error;
    }
  }

  /** Every key and value behind a prefix, in order and of one snapshot. @param {string} [prefix] @param {string} [mode] @returns {AsyncGenerator<[Bytes, Bytes]>} */
  async *scan(prefix = "", mode = "strict") {
    for (let /** @type {string | null} */ after = ""; after !== null; ) {
      /** @type {URLSearchParams} */
      const query = new URLSearchParams({ prefix, mode, limit: "1000", ...(after && { after }) });
      /** @type {any} */
      const page = await (await this.#send("GET", "/v1/scan?" + query)).json();
      for (const { key, value } of page.entries) yield [key, value];
      after = page.next;
      mode = "at:" + page.at;
    }
  }

  /**
   * Every change behind a prefix from now on, or behind the place `after`, without end. Goes on at another node if one fails.
   * Each item has the changes of one moment, and the `place` to go on behind.
   * @param {string} [prefix] @param {string} [after] @returns {AsyncGenerator<{ changes: Change[], place: string }>}
   */
  async *watch(prefix = "", after) {
    for (;;) {
      const query = new URLSearchParams({ prefix, ...(after && { after }) });
      const answer = await this.#send("GET", "/v1/watch?" + query);
      try {
        let text = "";
        // @ts-ignore: streams are iterable wherever `fetch` runs outside of a browser's page.
        for await (const bytes of answer.body.pipeThrough(new TextDecoderStream())) {
          const events = (text + bytes).split("\n\n");
          text = events.pop() ?? "";
          for (const event of events) {
            const field = (/** @type {string} */ name) => event.match(new RegExp(`^${name}: ?(.*)$`, "m"))?.[1];
            after = field("id") ?? after;
            const data = JSON.parse(field("data") ?? "{}");
            if (data.changes) yield { changes: data.changes, place: after ?? "" };
            if (data.status === 410) throw new Failed(410, data);
          }
        }
      } catch (error) {
        if (error instanceof Failed) throw error;
      }
      this.nodes.push(/** @type {string} */ (this.nodes.shift()));
    }
  }

  /** @param {string} method @param {string} path @param {any} body @param {string} [id] @returns {Promise<any>} */
  async #submit(method, path, body, id) {
    return (await this.#send(method, path, body, { "Idempotency-Key": id ?? newId() })).json();
  }

  /** @param {string} method @param {string} path @param {any} [body] @param {Record<string, string>} [headers] */
  async #send(method, path, body, headers) {
    const until = Date.now() + this.deadlineMs;
    let last = new Failed(null, {});
    while (Date.now() < until) {
      const waiting = new AbortController();
      const timer = setTimeout(() => waiting.abort(), this.deadlineMs / 2);
      try {
        const signal = waiting.signal;
        const answer = await fetch(this.nodes[0] + path, { method, body, signal, headers: { ...this.headers, ...headers } });
        if (answer.ok) return answer;
        const kinds = /** @type {Record<number, typeof Failed>} */ ({ 409: Aborted, 504: Unknown });
        last = new (kinds[answer.status] ?? Failed)(answer.status, await answer.json());
        if (answer.status !== 503 && answer.status !== 504) throw last;
      } catch (error) {
        if (error === last) throw error;
        last = new Failed(null, { reason: `no node answers: ${error}` });
      } finally {
        clearTimeout(timer);
      }
      // Another node, or the same one after a while.
      this.nodes.push(/** @type {string} */ (this.nodes.shift()));
      await pause(20);
    }
    throw last;
  }
}
