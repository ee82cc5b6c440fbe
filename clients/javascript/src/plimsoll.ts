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

import { Clock, timeOf } from "./clock.js";
import { closable } from "./closable.js";
import { EventReader } from "./events.js";
import { batches, FEED_HEDGE_MIN_MS } from "./feeds.js";
import { hex, parse, stringify } from "./json.js";
import { BACKOFF_MIN_MS, Racer } from "./race.js";
import { expectJson, failureOf, hadNoEffect, isFinal, isFromFuture, isUnrouted, valueOf } from "./responses.js";
import { Subscription } from "./subscription.js";
import { Subscriptions } from "./subscriptions.js";
import { type Call, type Reply, send, sendByFetch } from "./transport.js";

/** How many ids with an unknown outcome a client remembers. */
const DOUBTS_MAX = 10_000;
/** A query with a longer URL is posted, since gateways refuse one of 8 KB. */
const URL_LENGTH_MAX = 4000;

/** A key or value in a result: text, or the digits of bytes that are not UTF-8. */
export type Bytes = string | { hex: string };

/** A key or value as an argument. Text is stored as UTF-8. */
export type Data = Bytes | Uint8Array;

/** A date, as in `2022-06-01`. */
export type IsoDate = string;
/** A time of day, as in `12:00:00`. */
export type IsoTime = string;
/** A date and time in no time zone, as in `2022-06-01T12:00:00`. */
export type IsoDateTime = string;
/** An instant, as in `2022-06-01T12:00:00Z`. It may have nanoseconds, which a `Date` would lose. */
export type IsoInstant = string;
/** The digits of a decimal, as in `4.90`, which a `number` might round. */
export type Decimal = string;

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

export interface StreamOptions {
  /** Ends the subscription or iteration at once, and without an error. */
  signal?: AbortSignal | undefined;
}

/** The state of a subscription. */
export interface Update<Output = unknown> {
  /** The last result. There is none before the first, or if the function has aborted. */
  output: Output | undefined;
  /** While connected, the function's abort if there is one. Otherwise, why it is not connected. */
  error: Failed | undefined;
  /** The snapshot of the last result. */
  at: string | undefined;
  /** Whether a node keeps the result current. */
  isConnected: boolean;
}

/** Which rows of a table to read. A bound lists the first parts of a key, of `index` if there is one. */
export interface Rows {
  table: string;
  index?: string | undefined;
  /** The start of the string that follows the prefix in a key. */
  startingWith?: string | undefined;
  from?: readonly unknown[] | undefined;
  /** The rows lie below this. */
  to?: readonly unknown[] | undefined;
  reverse?: boolean | undefined;
  mode?: string | undefined;
}

/** Rows of a table that have changed. They come again until they are acknowledged. */
export interface FeedBatch<Key = unknown, Row = unknown> {
  /** The keys and rows that were written, each in its latest state. */
  rows: [Key, Row][];
  /** The keys of the rows that were deleted or have expired. */
  deleted: Key[];
  /** What the sink stores together with the rows, and passes to `consume` next time. */
  mark: string;
  /** Whether the sink must first forget all that it has, because the whole table follows. */
  startsOver: boolean;
  /** Whether a sink with the mark `stored` may apply this. If not, another consumer is ahead. */
  follows(stored: string | null | undefined): boolean;
  /** Tells the feed that the sink has stored the rows and the mark durably. */
  acknowledge(): Promise<void>;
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

/** Returns a new transaction id, a UUID of version 7. If this device's clock may be wrong, use `nextId`. */
export function newId(): string {
  return idAt(Date.now());
}

function idAt(unixMs: number): string {
  const random = hex(crypto.getRandomValues(new Uint8Array(10)));
  const variant = (8 + (parseInt(random.charAt(4), 16) & 3)).toString(16);
  const time = unixMs.toString(16).padStart(12, "0");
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
  // The encoder would make an empty key of `undefined`, and one text of all objects.
  if (typeof data !== "string") throw new TypeError("a key or value must be a string, a Uint8Array or { hex }");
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

function rowPath(table: string, key: unknown): string {
  return `/v1/kv/${encodeURIComponent(stringify(key) ?? "")}?table=${encodeURIComponent(table)}`;
}

function queryRequest(name: string, args: unknown, mode: string): [string, Call] {
  const path = `/v1/query/${encodeURIComponent(name)}?mode=${encodeURIComponent(mode)}`;
  const body = stringify(args) ?? "{}";
  const whole = `${path}&args=${encodeURIComponent(body)}`;
  if (whole.length <= URL_LENGTH_MAX) return [whole, { method: "GET" }];
  return [path, { method: "POST", body, headers: { "Content-Type": "application/json" } }];
}

function rowsQuery(prefix: unknown, { table, index, startingWith, from, to, reverse, mode }: Rows): Record<string, string> {
  const query: Record<string, string> = { table, reverse: String(reverse ?? false), mode: mode ?? "strict" };
  if (index !== undefined) query.index = index;
  if (startingWith !== undefined) query.starting_with = startingWith;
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

function unknown(id: string, cause: Failed): Unknown {
  const reason = `the outcome of ${id} is unknown; resend it under this id, or resolve it: ${cause.message}`;
  return new Unknown(cause.status, { outcome: "unknown", id, reason });
}

/** The client's own id had a wrong time, and no attempt under it can commit. */
class Misdated extends Failed {}

type Attempt<T> = (node: string, signal: AbortSignal) => Promise<T>;

/** A connection of a watch. */
interface Watching {
  node: string;
  reader: EventReader;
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

/** The key and the row of an entry. A part of unknown type comes as bytes. */
function decode(entry: Page["entries"][number]): [unknown, unknown] {
  const part = (typed: unknown, raw?: Bytes) => (raw === undefined ? typed : toBytes(raw));
  return [part(entry.key, entry.raw_key), part(entry.value, entry.raw_value)];
}

type Member<T, Name> = Name extends keyof T ? T[Name] : unknown;

/** The names of the `thunks`, `queries`, `tables` or `feeds` of a generated `Api`. */
export type NameIn<Api, Kind> = keyof Member<Api, Kind> & string;

/** A part of one of those, such as the `output` of a query. */
export type TypeIn<Api, Kind, Name, Part> = Member<Member<Member<Api, Kind>, Name>, Part>;

/** The names of the tables that are no totals. */
type Writable<Api> = {
  [Name in NameIn<Api, "tables">]: TypeIn<Api, "tables", Name, "isTotal"> extends true ? never : Name;
}[NameIn<Api, "tables">];

/** Closes a signature to clients with an `Api`, so that a wrong call cannot fall back on it. */
type Untyped<Api, T> = unknown extends Api ? T : never;

/** Closes one to the others, where `call<any>` would otherwise choose it. */
type Typed<Api, T> = unknown extends Api ? never : T;

/** The name of a query, if it requires no argument. */
type Bare<Api, Name> = Record<string, never> extends TypeIn<Api, "queries", Name, "arguments"> ? Typed<Api, Name> : never;

/**
 * A database. Any number of calls may be under way at once.
 *
 * With the `Api` that a program's `generate typescript` prints, names and types are checked.
 */
export class Plimsoll<Api = unknown> {
  /** The node that is asked first comes first. */
  nodes: string[];
  /** Sent with every request. */
  headers: Record<string, string>;
  deadlineMs: number;
  readonly #racer = new Racer();
  readonly #doubts = new Set<string>();
  readonly #clock = new Clock();
  #asksForIds = false;
  /** The first connections of new watches, for which other requests wait. */
  readonly #starting = new Set<Promise<unknown>>();
  readonly #subscriptions = new Subscriptions({
    fetch: (url, init) => this.#openStream(url, init),
    race: (attempt, closed) => this.#race(attempt, closed),
    headers: () => JSON.stringify(this.headers),
    leave: (node) => {
      this.#leave(node);
    },
    failure: (cause) => this.#failure(cause),
  });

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
  call<Name extends NameIn<Api, "thunks">>(
    thunk: Typed<Api, Name>,
    args: TypeIn<Api, "thunks", Name, "arguments">,
    id?: string,
  ): Promise<TypeIn<Api, "thunks", Name, "output">>;
  call<Output = unknown>(thunk: Untyped<Api, string>, args: unknown, id?: string): Promise<Output>;
  async call<Output = unknown>(thunk: string, args: unknown, id?: string): Promise<Output> {
    const path = "/v1/call/" + encodeURIComponent(thunk);
    const body = stringify(args);
    if (this.#asksForIds) id ??= await this.#idFor(thunk, args);
    return (await this.#submit("POST", path, body, id)).output as Output;
  }

  /** Returns the `detail` of an error of this function, or undefined unless it is a typed refusal. */
  refusal<Name extends NameIn<Api, "thunks">>(name: Name, error: unknown): TypeIn<Api, "thunks", Name, "refusal"> | undefined;
  refusal<Name extends NameIn<Api, "queries">>(name: Name, error: unknown): TypeIn<Api, "queries", Name, "refusal"> | undefined;
  refusal(_: string, error: unknown): unknown {
    return error instanceof Aborted ? error.detail : undefined;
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
    const body = new Uint8Array(toBytes(value));
    if (bytes.length > 0) return (await this.#submit("PUT", keyPath(bytes), body, id)).timestamp;
    // The empty key has no path.
    const operations = [{ put: { key: bytes, value: body } }];
    return (await this.#submit("POST", "/v1/txn", stringify({ operations }), id)).timestamp;
  }

  /** Writes a whole row with its index entries, and returns the transaction's timestamp. */
  putRow<Name extends Writable<Api>>(
    table: Typed<Api, Name>,
    key: TypeIn<Api, "tables", Name, "key">,
    row: TypeIn<Api, "tables", Name, "row">,
    id?: string,
  ): Promise<string>;
  putRow(table: Untyped<Api, string>, key: unknown, row: unknown, id?: string): Promise<string>;
  async putRow(table: string, key: unknown, row: unknown, id?: string): Promise<string> {
    return (await this.#submit("PUT", rowPath(table, key), stringify(row), id)).timestamp;
  }

  /** Replaces these fields of a row, and returns the transaction's timestamp. */
  updateRow<Name extends Writable<Api>>(
    table: Typed<Api, Name>,
    key: TypeIn<Api, "tables", Name, "key">,
    fields: Partial<TypeIn<Api, "tables", Name, "row">>,
    id?: string,
  ): Promise<string>;
  updateRow(table: Untyped<Api, string>, key: unknown, fields: object, id?: string): Promise<string>;
  async updateRow(table: string, key: unknown, fields: unknown, id?: string): Promise<string> {
    return (await this.#submit("PATCH", rowPath(table, key), stringify(fields), id)).timestamp;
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
      const response = await this.#request(node + path, { signal });
      if (response.ok) return valueOf(response);
      const failed = await failureOf(response);
      // A gateway's 404 says nothing about the key. Its CORS rules may hide the header, though.
      const isOfNode = response.headers.has("plimsoll-at") || (response.type === "cors" && !isUnrouted(failed));
      if (response.status === 404 && isOfNode) return null;
      throw failed;
    });
  }

  /** Yields the keys and values with a prefix, in order and from one snapshot. */
  scan(prefix?: Data, mode?: string): AsyncGenerator<[Bytes, Bytes], void>;
  /** Yields the typed keys and rows of a table whose keys begin with the parts in `prefix`. */
  scan<Name extends NameIn<Api, "tables">>(
    prefix: readonly unknown[],
    rows: Rows & { table: Typed<Api, Name>; index?: TypeIn<Api, "tables", Name, "index"> },
  ): AsyncGenerator<[TypeIn<Api, "tables", Name, "key">, TypeIn<Api, "tables", Name, "row">], void>;
  scan<Key = unknown, Row = unknown>(prefix: readonly unknown[], rows: Untyped<Api, Rows>): AsyncGenerator<[Key, Row], void>;
  async *scan(prefix?: unknown, how: string | Rows = "strict"): AsyncGenerator<[unknown, unknown], void> {
    const query: Record<string, string> =
      typeof how === "string" ? { prefix: hex(toBytes((prefix ?? "") as Data)), mode: how } : rowsQuery(prefix, how);
    for (;;) {
      const page = await this.#page(query);
      for (const entry of page.entries) yield decode(entry);
      if (page.next === null) return;
      query.after = page.next;
      query.mode = "at:" + page.at;
    }
  }

  /**
   * Yields batches of changes to keys with a prefix, each with its cursor `place`, without end.
   * It starts behind `after`, a cursor or a timestamp, or else at once: before any later request of
   * this client is sent.
   */
  watch(
    prefix: Data = "",
    after?: string,
    { signal }: StreamOptions = {},
  ): AsyncGenerator<{ changes: Change[]; place: string }, void> {
    const query = new URLSearchParams({ hex: "true", prefix: hex(toBytes(prefix)) });
    if (after) query.set("after", after);
    return closable(signal, (closed) => this.#changes(query, after ? undefined : this.#startWatch(query, closed), closed));
  }

  /**
   * Yields the batches of a feed after the one with this mark, without end. It outlasts outages once
   * it has begun. Status 409 means that another consumer has the feed.
   */
  consume<Name extends NameIn<Api, "feeds">>(
    feed: Typed<Api, Name>,
    mark: string | null | undefined,
    options?: StreamOptions,
  ): AsyncGenerator<FeedBatch<TypeIn<Api, "feeds", Name, "key">, TypeIn<Api, "feeds", Name, "row">>, void>;
  consume<Key = unknown, Row = unknown>(
    feed: Untyped<Api, string>,
    mark: string | null | undefined,
    options?: StreamOptions,
  ): AsyncGenerator<FeedBatch<Key, Row>, void>;
  consume(feed: string, mark: string | null | undefined, { signal }: StreamOptions = {}): AsyncGenerator<FeedBatch, void> {
    const post = (step: string, body: object, closed?: AbortSignal) => {
      const path = `/v1/feeds/${encodeURIComponent(feed)}/${step}`;
      const request = { method: "POST", body: JSON.stringify(body), headers: { "Content-Type": "application/json" } };
      const attempt = async (node: string, signal: AbortSignal) =>
        expectJson(await this.#request(node + path, { ...request, signal }), "continues");
      return this.#race(attempt, closed, FEED_HEDGE_MIN_MS);
    };
    return closable(signal, (closed) => batches({ post, decode }, mark ?? null, closed));
  }

  /** Runs a query function, and returns its output. */
  query<Name extends NameIn<Api, "queries">>(
    name: Typed<Api, Name>,
    args: TypeIn<Api, "queries", Name, "arguments">,
    mode?: string,
  ): Promise<TypeIn<Api, "queries", Name, "output">>;
  query<Name extends NameIn<Api, "queries">>(name: Bare<Api, Name>): Promise<TypeIn<Api, "queries", Name, "output">>;
  query<Output = unknown>(name: Untyped<Api, string>, args?: unknown, mode?: string): Promise<Output>;
  async query<Output = unknown>(name: string, args?: unknown, mode = "strict"): Promise<Output> {
    const [path, request] = queryRequest(name, args, mode);
    try {
      return ((await this.#fetch(path, "output", request)) as { output: Output }).output;
    } catch (error) {
      const isAborted = error instanceof Failed && error.answer.outcome === "aborted";
      throw isAborted ? new Aborted(error.status, error.answer) : error;
    }
  }

  /** Yields the output of a query function, and again whenever it changes, without end. */
  live<Name extends NameIn<Api, "queries">>(
    name: Typed<Api, Name>,
    args: TypeIn<Api, "queries", Name, "arguments">,
    options?: StreamOptions,
  ): AsyncGenerator<TypeIn<Api, "queries", Name, "output">, void>;
  live<Name extends NameIn<Api, "queries">>(
    name: Bare<Api, Name>,
  ): AsyncGenerator<TypeIn<Api, "queries", Name, "output">, void>;
  live<Output = unknown>(name: Untyped<Api, string>, args?: unknown, options?: StreamOptions): AsyncGenerator<Output, void>;
  live<Output = unknown>(name: string, args?: unknown, { signal }: StreamOptions = {}): AsyncGenerator<Output, void> {
    const outputs = closable(signal, (closed) => this.#subscriptions.outputs(name, args, this.deadlineMs, closed));
    return outputs as AsyncGenerator<Output, void>;
  }

  /**
   * Calls `listener` with the result of a query function, and again whenever that changes or the
   * connection is lost or restored. It outlasts aborts and outages, and ends only with an error that
   * would repeat, such as a refused token or wrong arguments. Returns a function that stops it.
   */
  subscribe<Name extends NameIn<Api, "queries">>(
    name: Typed<Api, Name>,
    args: TypeIn<Api, "queries", Name, "arguments">,
    listener: (update: Update<TypeIn<Api, "queries", Name, "output">>) => void,
    options?: StreamOptions,
  ): () => void;
  subscribe<Output = unknown>(
    name: Untyped<Api, string>,
    args: unknown,
    listener: (update: Update<Output>) => void,
    options?: StreamOptions,
  ): () => void;
  subscribe<Output = unknown>(
    name: string,
    args: unknown,
    listener: (update: Update<Output>) => void,
    { signal }: StreamOptions = {},
  ): () => void {
    if (typeof listener !== "function") throw new TypeError("the third argument of `subscribe` must be a function");
    const subscription: Subscription = new Subscription(name, args, () => {
      listener({ ...subscription.update } as Update<Output>);
    });
    return this.#subscriptions.add(subscription, signal);
  }

  /** Like `newId`, from the cluster's time. The client knows that from its first response on. */
  nextId(): string {
    return idAt(this.#clock.now());
  }

  /** Returns what one node knows of a transaction. After `none`, it may still take effect. */
  async status(id: string): Promise<Outcome> {
    return (await this.#fetch("/v1/transactions/" + encodeURIComponent(id), "outcome")) as Outcome;
  }

  /** Returns a transaction's outcome. One that has none yet is cancelled for good. */
  async resolve(id: string): Promise<Outcome> {
    try {
      const path = `/v1/transactions/${encodeURIComponent(id)}/resolve`;
      return (await this.#fetch(path, "outcome", { method: "POST" })) as Outcome;
    } catch (error) {
      // Status 400 means that it is not an id.
      throw error instanceof Failed && error.status !== 400 ? unknown(id, error) : error;
    }
  }

  async #request(url: string, call: Call): Promise<Reply> {
    return this.#learnFrom(await send(url, this.headers, call));
  }

  async #openStream(url: string, init: RequestInit): Promise<Response> {
    return this.#learnFrom(await sendByFetch(url, this.headers, init));
  }

  #learnFrom<T extends Reply>(response: T): T {
    this.#clock.learn(response);
    this.#asksForIds ||= response.headers.get("plimsoll-ids") === "ask";
    return response;
  }

  /** Returns an id that keeps a call within its group, unless the call itself is at fault. */
  async #idFor(thunk: string, args: unknown): Promise<string | undefined> {
    const body = stringify({ call: thunk, arguments: args }) ?? null;
    const headers = { "Content-Type": "application/json" };
    return this.#race(async (node, signal) => {
      const response = await this.#request(node + "/v1/ids", { method: "POST", body, headers, signal });
      if (response.status < 400 || response.status >= 500) {
        return ((await expectJson(response, "id")) as { id: string }).id;
      }
      await response.body?.cancel();
      return undefined;
    });
  }

  #failure(cause: unknown): Failed {
    if (cause instanceof Failed) return cause;
    const why = cause instanceof Error ? `: ${String(cause.cause instanceof Error ? cause.cause : cause)}` : "";
    return new Failed(null, { reason: `no node answers within ${String(this.deadlineMs)} ms${why}` });
  }

  async #race<T>(attempt: Attempt<T>, closed?: AbortSignal, hedgeMinMs = 0): Promise<T> {
    if (this.#starting.size > 0) await Promise.all(this.#starting);
    return this.#raceAtOnce(attempt, closed, hedgeMinMs);
  }

  #raceAtOnce<T>(attempt: Attempt<T>, closed?: AbortSignal, hedgeMinMs = 0): Promise<T> {
    const { nodes, deadlineMs } = this;
    return this.#racer.run({ nodes, deadlineMs, attempt, isFinal, timedOut: (last) => this.#failure(last), closed, hedgeMinMs });
  }

  #leave(node: string): void {
    this.nodes.sort((a, b) => Number(a === node) - Number(b === node));
  }

  #fetch(path: string, field: string, request: Call = {}): Promise<unknown> {
    return this.#race(async (node, signal) =>
      expectJson(await this.#request(node + path, { ...request, signal }), field),
    );
  }

  async #page(query: Record<string, string>): Promise<Page> {
    const parameters = new URLSearchParams({ hex: "true", limit: "1000", ...query });
    return (await this.#fetch(`/v1/scan?${parameters.toString()}`, "entries")) as Page;
  }

  async #openWatch(query: URLSearchParams, node: string, signal: AbortSignal): Promise<Watching> {
    const response = await this.#openStream(`${node}/v1/watch?${query.toString()}`, { signal });
    if (!response.ok) throw await failureOf(response);
    return { node, reader: await EventReader.open(response) };
  }

  /** Connects at once, because a watch without a cursor begins when a node gets its request. */
  #startWatch(query: URLSearchParams, closed: AbortSignal): Promise<Watching> {
    const start = this.#raceAtOnce((node, signal) => this.#openWatch(query, node, signal), closed);
    const ended = start
      .then(({ reader }) => {
        // It may never be iterated.
        if (closed.aborted) reader.close();
        else closed.addEventListener("abort", reader.close);
      })
      // The iteration reports it.
      .catch(() => undefined)
      .finally(() => this.#starting.delete(ended));
    this.#starting.add(ended);
    return start;
  }

  /** Yields the changes from one node after the other. Only its first connection has a deadline. */
  async *#changes(
    query: URLSearchParams,
    start: Promise<Watching> | undefined,
    closed: AbortSignal,
  ): AsyncGenerator<{ changes: Change[]; place: string }, void> {
    const connect = () => this.#race((node, signal) => this.#openWatch(query, node, signal), closed);
    for (let hasBegun = false; !closed.aborted; hasBegun = true) {
      const opened = await (hasBegun || !start ? connect() : start).catch((error: unknown) => {
        if (!closed.aborted && (!hasBegun || isFinal(error))) throw error;
      });
      if (!opened) continue;
      for await (const { id, event, data } of opened.reader.events(closed)) {
        const said = (data ? parse(data) : {}) as Answer & { status?: number };
        if (event === "end") {
          const failed = new Failed(said.status ?? null, said);
          if (isFinal(failed)) throw failed;
          break;
        }
        // The cursor moves only with a complete event, so a cut one is sent again.
        if (id) query.set("after", id);
        if (said.changes) yield { changes: said.changes as Change[], place: id ?? "" };
      }
      this.#leave(opened.node);
      await new Promise((resolve) => setTimeout(resolve, BACKOFF_MIN_MS));
    }
  }

  async #submit(method: string, path: string, body: Call["body"], given?: string): Promise<Committed> {
    const request = { method, body: body ?? null };
    try {
      return await this.#submitAs(given ?? this.nextId(), path, request, given == null);
    } catch (error) {
      if (!(error instanceof Misdated)) throw error;
      // The refusal has told the time.
      return this.#submitAs(this.nextId(), path, request, false);
    }
  }

  /** @param isReplaceable Whether to throw `Misdated`. The id must be new, and unknown to the caller. */
  async #submitAs(id: string, path: string, request: Call, isReplaceable: boolean): Promise<Committed> {
    if (/[^ -~]/.test(id)) throw new TypeError(`${JSON.stringify(id)} is not a transaction id; use newId()`);
    const headers: Record<string, string> = { "Idempotency-Key": id };
    if (typeof request.body === "string") headers["Content-Type"] = "application/json";
    const wasBornExpired = this.#clock.expiryTest();
    // The attempts that may have arrived, and have not been refused.
    let inDoubt = 0;
    let early: Failed | undefined;
    const sendTo = async (node: string, signal: AbortSignal) => {
      inDoubt++;
      let time: number | undefined;
      try {
        const response = await this.#request(node + path, { ...request, signal, headers });
        time = isReplaceable ? timeOf(response) : undefined;
        return (await expectJson(response, "timestamp")) as Committed;
      } catch (error) {
        if (hadNoEffect(error)) inDoubt--;
        if (time !== undefined && isFromFuture(error)) early = error as Failed;
        const hasExpired = error instanceof Failed && error.answer.expired === true;
        throw hasExpired && time !== undefined && wasBornExpired(time) ? new Misdated(409, error.answer) : error;
      }
    };
    const sent: Promise<Committed>[] = [];
    try {
      const committed = await this.#race(async (node, signal) => {
        const attempt = early ? Promise.reject(early) : sendTo(node, signal);
        sent.push(attempt);
        return attempt.catch(async (error: unknown) => {
          // An id from the future becomes valid with time, so every attempt must be accounted for.
          if (early && error === early) await Promise.allSettled(sent);
          throw error;
        });
      });
      this.#doubts.delete(id);
      return committed;
    } catch (error) {
      if (!(error instanceof Failed) || error instanceof Misdated) throw error;
      if (early && inDoubt === 0 && isFromFuture(error)) throw new Misdated(error.status, error.answer);
      const isAborted = error.answer.outcome === "aborted" && hadNoEffect(error);
      // An abort holds for every attempt, except that of an id from the future: nodes do not record
      // it, so another attempt may commit once their time has caught up.
      if (isAborted && !isFromFuture(error)) {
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
