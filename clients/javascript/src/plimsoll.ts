/**
 * A client for Plimsoll's HTTP API.
 *
 *     const bank = new Plimsoll(["http://127.0.0.1:7480", "http://127.0.0.1:7481"]);
 *     await bank.put("greeting", "hello");
 *     await bank.call("bank.transfer", { from: "ann", to: "bob", amount: 30 });
 *
 * When a node fails or is slow, the request also goes to the next one. A transaction keeps its id,
 * so it takes effect at most once however often it is sent.
 */

import { readEvents } from "./events.js";
import { hex, parse, stringify } from "./json.js";
import { BACKOFF_MIN_MS, Racer } from "./race.js";

/** How many ids with an unknown outcome a client remembers. */
const DOUBTS_MAX = 10_000;

/** A key or value in a result: text, or the digits of bytes that are not UTF-8. */
export type Bytes = string | { hex: string };

/** A key or value as an argument. Text is stored as UTF-8. */
export type Data = Bytes | Uint8Array;

/** A write that a watch reports. The value is null if the key was deleted. */
export interface Change {
  timestamp: string;
  key: Bytes;
  value: Bytes | null;
}

export type Operation =
  | { get: { key: Data } }
  | { put: { key: Data; value: Data } }
  | { delete: { key: Data } }
  | { add: { key: Data; number: number | bigint } }
  | { expect: { key: Data; value: Data | null } };

/** A value for `get`, the sum for `add`, and a boolean otherwise. */
export type OperationResult = Bytes | null | number | bigint | boolean;

/** What is known of a transaction. `output` is in the thunk's binary encoding. */
export interface Outcome {
  id: string;
  outcome: "committed" | "aborted" | "cancelled" | "expired" | "none";
  timestamp?: string;
  reason?: string;
  output?: { hex: string } | null;
  by?: string;
  evaluated?: string;
}

export interface Options {
  /** Sent as a bearer token. */
  token?: string | undefined;
  /** How long a call keeps trying, 10 seconds by default. */
  deadlineMs?: number | undefined;
}

/** Which rows of a table to read. A bound lists the first parts of a key, of `index` if there is one. */
export interface Rows {
  table: string;
  index?: string | undefined;
  from?: readonly unknown[] | undefined;
  /** The rows lie below this. */
  to?: readonly unknown[] | undefined;
  reverse?: boolean | undefined;
  mode?: string | undefined;
}

/** The JSON of a response that reports a failure. */
export interface Answer {
  reason?: string;
  outcome?: string;
  id?: string;
  [field: string]: unknown;
}

/** A request failed. Unless this is an `Unknown`, it had no effect. */
export class Failed extends Error {
  /** The HTTP status, or null if no node answered. */
  status: number | null;
  answer: Answer;

  constructor(status: number | null, answer: Answer) {
    super(answer.reason ?? "no answer");
    this.status = status;
    this.answer = answer;
  }
}

/** The transaction was evaluated and changed nothing, or the query function refused. */
export class Aborted extends Failed {
  /** The variant and fields of a typed refusal. */
  get detail(): unknown {
    return this.answer.detail;
  }
}

/** The transaction may have taken effect, or still may: resend it under `id`, or resolve it. */
export class Unknown extends Failed {
  readonly id: string = this.answer.id ?? "";
}

/** Returns a new transaction id, a UUID of version 7. */
export function newId(): string {
  const random = hex(crypto.getRandomValues(new Uint8Array(10)));
  const variant = (8 + (parseInt(random.charAt(4), 16) & 3)).toString(16);
  const time = Date.now().toString(16).padStart(12, "0");
  const digits = `${time}7${random.slice(1, 4)}${variant}${random.slice(5)}`;
  return digits.replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
}

/** Returns the bytes of a key or value, in whichever form a result has it. */
export function toBytes(data: Data): Uint8Array {
  if (data instanceof Uint8Array) return data;
  if (isHex(data)) {
    if (data.hex.length % 2 || /[^\da-f]/i.test(data.hex)) {
      throw new TypeError("`hex` must have two hexadecimal digits for each byte");
    }
    return Uint8Array.from(data.hex.match(/../g) ?? [], (pair) => parseInt(pair, 16));
  }
  // The encoder would substitute U+FFFD, and so give different keys the same bytes.
  if (/\p{Surrogate}/u.test(data)) throw new TypeError("the text has an unpaired surrogate");
  return new TextEncoder().encode(data);
}

function isHex(data: unknown): data is { hex: string } {
  return typeof data === "object" && data !== null && "hex" in data;
}

/** Hexadecimal, because `fetch` and gateways rewrite `..` and `//` in paths. */
function keyPath(key: Uint8Array): string {
  return `/v1/kv/${hex(key)}?hex=true`;
}

function queryPath(route: string, name: string, args: unknown): string {
  return `/v1/${route}/${encodeURIComponent(name)}?args=${encodeURIComponent(stringify(args) ?? "{}")}`;
}

function rowsQuery(prefix: unknown, { table, index, from, to, reverse, mode }: Rows): Record<string, string> {
  const query: Record<string, string> = { table, reverse: String(reverse ?? false), mode: mode ?? "strict" };
  if (index !== undefined) query.index = index;
  for (const [name, bound] of Object.entries({ prefix, from, to })) {
    const text = stringify(bound ?? []) ?? "[]";
    if (text !== "[]") query[name] = text;
  }
  return query;
}

function baseOf(node: string): string {
  // On a page, an address may be relative.
  const page = (globalThis as { location?: { href: string } }).location?.href;
  const base = page !== undefined || node.includes("://") ? node : "http://" + node;
  try {
    const url = new URL(base, page);
    if (/^https?:$/.test(url.protocol) && !url.username) return base.replace(/\/+$/, "");
  } catch {
    // Reported below, with the address.
  }
  throw new TypeError(`"${node}" is not a node's address; give one like http://127.0.0.1:7480`);
}

function objectOf(text: string): Answer | undefined {
  try {
    const answer = parse(text);
    return typeof answer === "object" && answer !== null ? (answer as Answer) : undefined;
  } catch {
    return undefined;
  }
}

async function failureOf(response: Response): Promise<Failed> {
  const text = await response.text();
  // A gateway answers in its own format.
  const reason = `HTTP ${String(response.status)}: ${JSON.stringify(text.slice(0, 200))}`;
  return new Failed(response.status, objectOf(text) ?? { reason });
}

/** Returns the JSON of a successful response, which must have this field. */
async function expectJson(response: Response, field: string): Promise<unknown> {
  if (!response.ok) throw await failureOf(response);
  const answer = objectOf(await response.text());
  if (answer && field in answer) return answer;
  throw new Failed(null, { reason: `invalid response from ${response.url}` });
}

function isFinal(error: unknown): boolean {
  if (!(error instanceof Failed) || error.status === null) return false;
  if (error.status === 500) return "outcome" in error.answer;
  return error.status < 500 && error.status !== 408 && error.status !== 429;
}

/** Whether `fetch` failed before it sent anything. Browsers do not tell. */
function isUnsent(cause: unknown): boolean {
  if (cause instanceof AggregateError) return cause.errors.every(isUnsent);
  const { syscall, code } = (cause ?? {}) as { syscall?: string; code?: string };
  const handshake = /CERT|^UNABLE_TO_VERIFY_LEAF_SIGNATURE$|^UND_ERR_CONNECT_TIMEOUT$/;
  return syscall === "connect" || syscall === "getaddrinfo" || handshake.test(code ?? "");
}

/** Whether the error proves that this one attempt did nothing. */
function hadNoEffect(error: unknown): boolean {
  if (!(error instanceof Failed)) return error instanceof Error && isUnsent(error.cause);
  const { outcome } = error.answer;
  // Older nodes report an expired id as aborted, although it may have committed before.
  if (outcome === "aborted") return !error.message.startsWith("the transaction id has expired");
  const status = error.status ?? 0;
  return outcome === "refused" || (outcome === undefined && status >= 400 && status < 500);
}

function unknown(id: string, cause: Failed): Unknown {
  const reason = `the outcome of ${id} is unknown; resend it under this id, or resolve it: ${cause.message}`;
  return new Unknown(cause.status, { outcome: "unknown", id, reason });
}

interface Committed {
  timestamp: string;
  output?: unknown;
  removed?: boolean;
}

interface Page {
  at: string;
  entries: { key: Bytes; value: Bytes; raw_key?: Bytes; raw_value?: Bytes }[];
  next: string | null;
}

/** A database. Any number of calls may be under way at once. */
export class Plimsoll {
  /** The node that is asked first comes first. */
  nodes: string[];
  /** Sent with every request. */
  headers: Record<string, string>;
  deadlineMs: number;
  readonly #racer = new Racer();
  readonly #doubts = new Set<string>();

  /** @param nodes Addresses like `http://127.0.0.1:7480`. */
  constructor(nodes: readonly string[], { token, deadlineMs = 10_000 }: Options = {}) {
    if (typeof nodes === "string" || nodes.length === 0) {
      throw new TypeError('give an array of at least one node, like ["http://127.0.0.1:7480"]');
    }
    if (token && /[^ -~]/.test(token.trim())) {
      throw new TypeError("the token contains a line break or another invalid character");
    }
    this.nodes = [...nodes].map((node: string | URL) => baseOf(String(node)));
    this.headers = token ? { Authorization: "Bearer " + token.trim() } : {};
    this.deadlineMs = deadlineMs;
  }

  /** Runs a thunk, such as `bank.transfer` or `bank.transfer@2`, and returns its output. */
  async call<Output = unknown>(thunk: string, args: unknown, id?: string): Promise<Output> {
    const path = "/v1/call/" + encodeURIComponent(thunk);
    return (await this.#submit("POST", path, stringify(args), id)).output as Output;
  }

  /** Atomically runs operations like `{ add: { key: "n", number: 1 } }`. Returns their results. */
  async operations(operations: readonly Operation[], id?: string): Promise<OperationResult[]> {
    const { output } = await this.#submit("POST", "/v1/txn", stringify({ operations }), id);
    return output as OperationResult[];
  }

  /** Writes a value, and returns the transaction's timestamp. */
  async put(key: Data, value: Data, id?: string): Promise<string> {
    const bytes = toBytes(key);
    // A copy, so that every attempt sends the same even if the caller reuses its buffer.
    const body = isHex(value) || value instanceof Uint8Array ? new Uint8Array(toBytes(value)) : value;
    if (bytes.length > 0) return (await this.#submit("PUT", keyPath(bytes), body, id)).timestamp;
    // The empty key has no path.
    const operations = [{ put: { key: bytes, value: body } }];
    return (await this.#submit("POST", "/v1/txn", stringify({ operations }), id)).timestamp;
  }

  /** Deletes a key, and returns whether it existed. */
  async delete(key: Data, id?: string): Promise<boolean> {
    const bytes = toBytes(key);
    if (bytes.length === 0) return (await this.operations([{ delete: { key } }], id))[0] === true;
    return (await this.#submit("DELETE", keyPath(bytes), undefined, id)).removed === true;
  }

  /** Returns the value of a key, or null. */
  async get(key: Data, mode = "strict"): Promise<Uint8Array | null> {
    const bytes = toBytes(key);
    if (bytes.length === 0) {
      const [entry] = (await this.#page({ to: "00", mode })).entries;
      return entry ? toBytes(entry.value) : null;
    }
    const path = `${keyPath(bytes)}&mode=${encodeURIComponent(mode)}`;
    return this.#race(async (node, signal) => {
      const response = await fetch(node + path, { signal, headers: this.headers });
      if (response.ok) return new Uint8Array(await response.arrayBuffer());
      const failed = await failureOf(response);
      // A gateway's 404 says nothing about the key. Its CORS rules may hide the header, though.
      const isOfNode = response.headers.has("plimsoll-at") || response.type === "cors";
      if (response.status === 404 && isOfNode) return null;
      throw failed;
    });
  }

  /** Yields the keys and values with a prefix, in order and from one snapshot. */
  scan(prefix?: Data, mode?: string): AsyncGenerator<[Bytes, Bytes], void>;
  /** Yields the typed keys and rows of a table whose keys begin with the parts in `prefix`. */
  scan<Key = unknown, Row = unknown>(prefix: readonly unknown[], rows: Rows): AsyncGenerator<[Key, Row], void>;
  async *scan(prefix?: unknown, how: string | Rows = "strict"): AsyncGenerator<[unknown, unknown], void> {
    const query: Record<string, string> =
      typeof how === "string" ? { prefix: hex(toBytes((prefix ?? "") as Data)), mode: how } : rowsQuery(prefix, how);
    const part = (typed: unknown, raw?: Bytes) => (raw === undefined ? typed : toBytes(raw));
    for (;;) {
      const page = await this.#page(query);
      for (const entry of page.entries) yield [part(entry.key, entry.raw_key), part(entry.value, entry.raw_value)];
      if (page.next === null) return;
      query.after = page.next;
      query.mode = "at:" + page.at;
    }
  }

  /**
   * Yields batches of changes to keys with a prefix, each with its cursor `place`, without end.
   * It starts behind `after`, a cursor or a timestamp, or else when the iteration starts.
   */
  async *watch(prefix: Data = "", after?: string): AsyncGenerator<{ changes: Change[]; place: string }, void> {
    const query = new URLSearchParams({ hex: "true", prefix: hex(toBytes(prefix)) });
    if (after) query.set("after", after);
    for await (const { id, said } of this.#follow(() => `/v1/watch?${query.toString()}`)) {
      // The cursor moves only with a complete event, so a cut one is sent again.
      if (id) query.set("after", id);
      if (said.changes) yield { changes: said.changes as Change[], place: id ?? "" };
    }
  }

  /** Runs a query function, and returns its output. */
  async query<Output = unknown>(name: string, args?: unknown, mode = "strict"): Promise<Output> {
    const path = `${queryPath("query", name, args)}&mode=${encodeURIComponent(mode)}`;
    try {
      return ((await this.#fetch("GET", path, "output")) as { output: Output }).output;
    } catch (error) {
      const isAborted = error instanceof Failed && error.answer.outcome === "aborted";
      throw isAborted ? new Aborted(error.status, error.answer) : error;
    }
  }

  /** Yields the output of a query function, and again whenever it changes, without end. */
  async *live<Output = unknown>(name: string, args?: unknown): AsyncGenerator<Output, void> {
    const path = queryPath("live", name, args);
    let last: string | undefined;
    for await (const { said } of this.#follow(() => path)) {
      if (said.outcome === "aborted") throw new Aborted(409, said);
      const text = stringify(said.output);
      // Each connection begins with the current result.
      if (text === undefined || text === last) continue;
      last = text;
      yield said.output as Output;
    }
  }

  /** Returns what one node knows of a transaction. After `none`, it may still take effect. */
  async status(id: string): Promise<Outcome> {
    return (await this.#fetch("GET", "/v1/transactions/" + encodeURIComponent(id), "outcome")) as Outcome;
  }

  /** Returns a transaction's outcome. One that has none yet is cancelled for good. */
  async resolve(id: string): Promise<Outcome> {
    try {
      const path = `/v1/transactions/${encodeURIComponent(id)}/resolve`;
      return (await this.#fetch("POST", path, "outcome")) as Outcome;
    } catch (error) {
      // Status 400 means that it is not an id.
      throw error instanceof Failed && error.status !== 400 ? unknown(id, error) : error;
    }
  }

  #race<T>(attempt: (node: string, signal: AbortSignal) => Promise<T>): Promise<T> {
    const { nodes, deadlineMs } = this;
    const timedOut = (last: unknown) => {
      if (last instanceof Failed) return last;
      const why = last instanceof Error ? `: ${String(last.cause instanceof Error ? last.cause : last)}` : "";
      return new Failed(null, { reason: `no node answers within ${String(deadlineMs)} ms${why}` });
    };
    return this.#racer.run({ nodes, deadlineMs, attempt, isFinal, timedOut });
  }

  #fetch(method: string, path: string, field: string): Promise<unknown> {
    return this.#race(async (node, signal) =>
      expectJson(await fetch(node + path, { method, signal, headers: this.headers }), field),
    );
  }

  async #page(query: Record<string, string>): Promise<Page> {
    const parameters = new URLSearchParams({ hex: "true", limit: "1000", ...query });
    return (await this.#fetch("GET", `/v1/scan?${parameters.toString()}`, "entries")) as Page;
  }

  /** Yields the events of one node after the other, each asked for what `path` says then. */
  async *#follow(path: () => string): AsyncGenerator<{ id: string | undefined; said: Answer }, void> {
    for (;;) {
      const { node, first, events } = await this.#open(path());
      try {
        for (let next = first; !next.done; next = await events.next()) {
          const { id, event, data } = next.value;
          const said = (data ? parse(data) : {}) as Answer & { status?: number };
          if (event === "end") {
            const failed = new Failed(said.status ?? null, said);
            if (isFinal(failed)) throw failed;
            break;
          }
          yield { id, said };
        }
      } finally {
        await events.return();
      }
      this.nodes.sort((a, b) => Number(a === node) - Number(b === node));
      await new Promise((resolve) => setTimeout(resolve, BACKOFF_MIN_MS));
    }
  }

  /** Returns a node, the first event of its stream, and the later ones. */
  #open(path: string) {
    return this.#race(async (node, signal) => {
      const response = await fetch(node + path, { signal, headers: this.headers });
      if (!response.ok) throw await failureOf(response);
      const events = readEvents(response);
      const first = await events.next();
      if (first.done) throw new Error(`${node} sent no event`);
      return { node, first: first as Awaited<ReturnType<typeof events.next>>, events };
    });
  }

  async #submit(method: string, path: string, body: BodyInit | undefined, given?: string): Promise<Committed> {
    const id = given ?? newId();
    const headers = new Headers({ ...this.headers, "Idempotency-Key": id });
    if (method === "POST") headers.set("Content-Type", "application/json");
    // The attempts that may have arrived, and have not been refused.
    let inDoubt = 0;
    try {
      const committed = await this.#race(async (node, signal) => {
        inDoubt++;
        try {
          const response = await fetch(node + path, { method, body: body ?? null, signal, headers });
          return (await expectJson(response, "timestamp")) as Committed;
        } catch (error) {
          if (hadNoEffect(error)) inDoubt--;
          throw error;
        }
      });
      this.#doubts.delete(id);
      return committed;
    } catch (error) {
      if (!(error instanceof Failed)) throw error;
      const isAborted = error.answer.outcome === "aborted" && hadNoEffect(error);
      // An abort holds for every attempt, except that of an id from the future: nodes do not record
      // it, so another attempt may commit once their time has caught up.
      if (isAborted && !error.message.startsWith("the transaction id was created")) {
        this.#doubts.delete(id);
      } else if (inDoubt > 0 || this.#doubts.has(id)) {
        this.#rememberDoubt(id);
        throw unknown(id, error);
      }
      throw isAborted ? new Aborted(error.status, error.answer) : error;
    }
  }

  /** A later call under this id that is refused must not claim that nothing happened. */
  #rememberDoubt(id: string): void {
    this.#doubts.add(id);
    const [oldest = id] = this.#doubts;
    if (this.#doubts.size > DOUBTS_MAX) this.#doubts.delete(oldest);
  }
}
