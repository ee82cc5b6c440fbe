/** The live queries of a client. They share one stream, because a browser allows six connections. */

import { EventReader } from "./events.js";
import { parse, stringify } from "./json.js";
import { Aborted, type Answer, Failed, type Update } from "./plimsoll.js";
import { BACKOFF_MIN_MS } from "./race.js";
import { failureOf, isFinal, isUnrouted } from "./responses.js";

/** What a node takes in one list, and a size well within its limit for a body. */
const LIST_LENGTH_MAX = 1000;
const LIST_CHARACTERS_MAX = 1 << 20;
/** A shorter list is not urgent, and a page often closes several views in a row. */
const SHRINK_AFTER_MS = 1000;
/** A stream that is delivering first results is not replaced, unless it has had none for so long. */
const STARTING_MS = 1000;
/** The longest pause before a retry. It sends all results again, so it waits longer if some are served. */
const PAUSE_MAX_MS = { allFailed: 2000, someServed: 30_000 };

/** How a stream reaches the nodes. */
export interface Link {
  fetch(url: string, init: RequestInit): Promise<Response>;
  race<T>(attempt: (node: string, signal: AbortSignal) => Promise<T>, signal: AbortSignal): Promise<T>;
  /** Makes this node the last one to be asked. */
  leave(node: string): void;
  /** The error for an attempt that has failed in this way, or for none. */
  failure(cause: unknown): Failed;
}

type Said = Answer & { subscription?: number; status?: number; at?: string };

export class Subscription {
  /** Its entry in the list, and its path at a node that takes no lists. */
  readonly item: string;
  readonly path: string;
  update: Update = { output: undefined, error: undefined, at: undefined, isConnected: false };
  /** Why the last attempt to serve it has failed. */
  failure: Failed | undefined;
  /** Whether trying again would fail in the same way. */
  hasEnded = false;
  /** The last result as text, since each stream begins with the current one. */
  result: string | undefined;
  readonly #notify: () => void;

  constructor(name: string, args: unknown, notify: () => void) {
    const text = stringify(args) ?? "{}";
    this.item = `{"query":${JSON.stringify(name)},"arguments":${text}}`;
    this.path = `/v1/live/${encodeURIComponent(name)}?args=${encodeURIComponent(text)}`;
    this.#notify = notify;
  }

  onResult(said: Said): void {
    const error = said.outcome === "aborted" ? new Aborted(409, said) : undefined;
    const result = stringify([said.output, said.reason, said.detail]);
    if (this.update.isConnected && result === this.result) return;
    this.result = result;
    this.#publish({ output: said.output, error, at: said.at, isConnected: true });
  }

  onFailure(failure: Failed): void {
    this.failure = failure;
    this.hasEnded = isFinal(failure);
    const isKnown = !this.update.isConnected && this.update.error !== undefined;
    if (this.hasEnded || !isKnown) this.#publish({ ...this.update, error: failure, isConnected: false });
  }

  #publish(update: Update): void {
    this.update = update;
    try {
      this.#notify();
    } catch (error) {
      // As with any event listener, it is reported and does not keep the others from running.
      queueMicrotask(() => {
        throw error;
      });
    }
  }
}

/** A list of subscriptions, and the connection that serves it. */
class Stream {
  readonly #link: Link;
  readonly #list = new Set<Subscription>();
  #characters = 0;
  #control: AbortController | undefined;
  /** Those that the present connection has yet to answer, and when it last made progress with them. */
  #unanswered = new Set<Subscription>();
  #progressAt = 0;
  #reopenAt = Infinity;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #pauseMs = 0;
  #failedAt = -Infinity;
  /** Those that have failed on the present connection. */
  #failed = new Set<Subscription>();
  #wasListServed = false;

  constructor(link: Link) {
    this.#link = link;
  }

  hasRoomFor({ item }: Subscription): boolean {
    const { size } = this.#list;
    return size === 0 || (size < LIST_LENGTH_MAX && this.#characters + item.length <= LIST_CHARACTERS_MAX);
  }

  add(subscription: Subscription): void {
    this.#list.add(subscription);
    this.#characters += subscription.item.length;
    this.#reopenIn(0);
  }

  remove(subscription: Subscription): void {
    if (!this.#list.delete(subscription)) return;
    this.#characters -= subscription.item.length;
    this.#unanswered.delete(subscription);
    if (this.#list.size === 0) this.#close();
    else this.#reopenIn(subscription.hasEnded ? Infinity : SHRINK_AFTER_MS);
  }

  #close(): void {
    this.#control?.abort();
    this.#reopenAt = Infinity;
    clearTimeout(this.#timer);
  }

  /** Sets the timer anew, to this delay at most. */
  #reopenIn(delayMs: number): void {
    const now = performance.now();
    this.#reopenAt = Math.min(this.#reopenAt, now + delayMs);
    clearTimeout(this.#timer);
    if (this.#reopenAt === Infinity || this.#list.size === 0) return;
    const at = Math.max(this.#reopenAt, this.#unanswered.size > 0 ? this.#progressAt + STARTING_MS : 0);
    this.#timer = setTimeout(() => void this.#open(), Math.max(0, at - now));
  }

  /**
   * The old connection is closed first. The new one begins with strict results, so none is older
   * than a result that was already delivered.
   */
  async #open(): Promise<void> {
    this.#close();
    const { signal } = (this.#control = new AbortController());
    const list = [...this.#list];
    [this.#unanswered, this.#progressAt, this.#failed] = [new Set(list), performance.now(), new Set()];
    const body = `{"subscriptions":[${list.map(({ item }) => item).join()}]}`;
    try {
      const { node, reader } = await this.#link.race((node, attempt) => this.#connect(node, body, attempt), signal);
      if (reader) await this.#read(node, reader, signal, ({ subscription }) => list[subscription ?? -1]);
      else await Promise.all(list.map((subscription) => this.#readAlone(node, subscription, signal)));
    } catch (error) {
      this.#fail(list, this.#link.failure(error), signal);
    }
  }

  /** There is no reader if the node takes no lists, as those of 0.3.0, or a gateway has no route for them. */
  async #connect(node: string, body: string, signal: AbortSignal): Promise<{ node: string; reader?: EventReader }> {
    try {
      const headers = { "Content-Type": "application/json" };
      const response = await this.#link.fetch(node + "/v1/live", { method: "POST", body, headers, signal });
      if (response.ok) {
        const reader = await EventReader.open(response);
        this.#wasListServed = true;
        return { node, reader };
      }
      const failed = await failureOf(response);
      const isOutage = this.#wasListServed && isUnrouted(failed);
      if ((failed.status === 404 || failed.status === 405) && !isOutage) return { node };
      throw failed;
    } catch (error) {
      if (!signal.aborted && !isFinal(error)) this.#onAttemptFailed(this.#link.failure(error));
      throw error;
    }
  }

  /** Another node may answer in a moment, so a new subscriber is told nothing yet. */
  #onAttemptFailed(failure: Failed): void {
    for (const subscription of this.#list) {
      if (subscription.update.isConnected) subscription.onFailure(failure);
      else subscription.failure = failure;
    }
  }

  async #readAlone(node: string, subscription: Subscription, signal: AbortSignal): Promise<void> {
    try {
      const response = await this.#link.fetch(node + subscription.path, { signal });
      if (!response.ok) throw await failureOf(response);
      await this.#read(node, await EventReader.open(response), signal, () => subscription);
    } catch (error) {
      this.#fail([subscription], this.#link.failure(error), signal, node);
    }
  }

  /** Delivers events, and throws why no more come. */
  async #read(
    node: string,
    reader: EventReader,
    signal: AbortSignal,
    addressee: (said: Said) => Subscription | undefined,
  ): Promise<never> {
    let failure = new Failed(null, { reason: `the connection to ${node} was lost` });
    for await (const { event, data } of reader.events(signal)) {
      if (!data) continue;
      const said = parse(data) as Said;
      if (event === "end") {
        failure = new Failed(said.status ?? null, said);
        break;
      }
      const subscription = addressee(said);
      if (!subscription || !this.#list.has(subscription)) continue;
      if (said.status !== undefined) {
        this.#fail([subscription], new Failed(said.status, said), signal, node);
        continue;
      }
      if (this.#unanswered.delete(subscription)) {
        this.#progressAt = performance.now();
        this.#reopenIn(Infinity);
      }
      subscription.onResult(said);
    }
    if (!signal.aborted && !isFinal(failure)) this.#link.leave(node);
    throw failure;
  }

  #fail(subscriptions: readonly Subscription[], failure: Failed, signal: AbortSignal, node?: string): void {
    if (signal.aborted) return;
    const isFirst = this.#failed.size === 0;
    for (const subscription of subscriptions) {
      // Its own failure says more than the end of the stream that follows it.
      if (!this.#list.has(subscription) || this.#failed.has(subscription)) continue;
      if (!isFinal(failure)) this.#failed.add(subscription);
      this.#unanswered.delete(subscription);
      subscription.onFailure(failure);
      if (subscription.hasEnded) this.remove(subscription);
    }
    if (isFinal(failure)) return;
    if (node !== undefined) this.#link.leave(node);
    this.#reopenIn((this.#nextPauseMs(isFirst) * (1 + Math.random())) / 2);
  }

  /** Doubles with each connection that fails, until there has been no failure for a while. */
  #nextPauseMs(isNewConnection: boolean): number {
    const now = performance.now();
    if (now - this.#failedAt > 2 * PAUSE_MAX_MS.someServed) this.#pauseMs = BACKOFF_MIN_MS;
    else if (isNewConnection) this.#pauseMs = Math.min(2 * this.#pauseMs, PAUSE_MAX_MS.someServed);
    this.#failedAt = now;
    const isAnyServed = [...this.#list].some((other) => other.update.isConnected || this.#unanswered.has(other));
    if (!isAnyServed) this.#pauseMs = Math.min(this.#pauseMs, PAUSE_MAX_MS.allFailed);
    return this.#pauseMs;
  }
}

export class Subscriptions {
  readonly #link: Link;
  /** There is a second one only when the first is full. */
  readonly #streams: Stream[] = [];

  constructor(link: Link) {
    this.#link = link;
  }

  /** Serves a subscription until the signal aborts or the returned function is called. */
  add(subscription: Subscription, signal: AbortSignal | undefined): () => void {
    const stream = this.#streams.find((stream) => stream.hasRoomFor(subscription)) ?? new Stream(this.#link);
    if (!this.#streams.includes(stream)) this.#streams.push(stream);
    const stop = () => {
      signal?.removeEventListener("abort", stop);
      stream.remove(subscription);
    };
    if (signal?.aborted) return stop;
    signal?.addEventListener("abort", stop);
    stream.add(subscription);
    return stop;
  }

  /**
   * Yields each new output, or the newest if the caller is slow. It throws an abort, a failure that
   * would repeat, and any failure if there is no first result within the deadline.
   */
  async *outputs(name: string, args: unknown, deadlineMs: number, signal: AbortSignal): AsyncGenerator<unknown, void> {
    const state: { newest?: { output: unknown; result: string | undefined }; error?: Failed } = {};
    let wake: () => void = () => undefined;
    const end = (error: Failed) => {
      state.error = error;
      stop();
      wake();
    };
    const subscription: Subscription = new Subscription(name, args, () => {
      const { output, error, isConnected } = subscription.update;
      if (isConnected) clearTimeout(timer);
      if (error && (isConnected || subscription.hasEnded)) end(error);
      else if (isConnected) state.newest = { output, result: subscription.result };
      wake();
    });
    const stop = this.add(subscription, signal);
    const timer = setTimeout(
      () => {
        end(subscription.failure ?? this.#link.failure(undefined));
      },
      Math.min(deadlineMs, 2 ** 31 - 1),
    );
    signal.addEventListener("abort", () => {
      wake();
    });
    try {
      for (let yielded: string | undefined; !signal.aborted; ) {
        const { newest, error } = state;
        if (newest && newest.result !== yielded) {
          yielded = newest.result;
          yield newest.output;
        } else if (error) throw error;
        else await new Promise<void>((resolve) => (wake = resolve));
      }
    } finally {
      clearTimeout(timer);
      stop();
    }
  }
}
