/** One connection for a list of live queries. A list changes only by opening another connection. */

import { EventReader } from "./events.js";
import { parse } from "./json.js";
import { Failed } from "./plimsoll.js";
import { BACKOFF_MIN_MS } from "./race.js";
import { failureOf, isFinal } from "./responses.js";
import type { Said, Subscription } from "./subscription.js";

/** What a node takes in one list, and a size well within its limit for a body. */
const LIST_LENGTH_MAX = 1000;
const LIST_CHARACTERS_MAX = 1 << 20;
/** A shorter list is not urgent, and a page often closes several views in a row. */
const SHRINK_AFTER_MS = 1000;
/** A stream that is delivering first results is not replaced, unless it has had none for so long. */
const STARTING_MS = 1000;
/** The longest pause before a retry. It sends all results again, so it waits longer if some are served. */
const PAUSE_MAX_MS = { allFailed: 2000, someServed: 30_000 };
/** Fewer refusals mean little: the next node may have room, or a closed stream may still count. */
const REFUSALS_MAX = 3;

/** How a stream reaches the nodes. */
export interface Link {
  fetch(url: string, init: RequestInit): Promise<Response>;
  race<T>(attempt: (node: string, signal: AbortSignal) => Promise<T>, signal: AbortSignal): Promise<T>;
  /** The headers that a request would have now, as text. */
  headers(): string;
  /** Makes this node the last one to be asked. */
  leave(node: string): void;
  /** The error for an attempt that has failed in this way, or for none. */
  failure(cause: unknown): Failed;
}

/** What the streams of a client have in common. */
export interface Pool {
  /** The nodes are busy, perhaps because they take no more streams. */
  onStreamRefused(stream: Stream): void;
  /** A node cannot serve a subscription for now, perhaps because it takes no more. */
  onSubscriptionRefused(): void;
}

/** A list of subscriptions, and the connection that serves it. */
export class Stream {
  /** What other streams have sent again since this one last took part in a merge. */
  credit = 0;
  readonly #link: Link;
  readonly #pool: Pool;
  readonly #list = new Set<Subscription>();
  #characters = 0;
  #weight = 0;
  /** The stopped subscriptions that the connection still has, and their weight and later events. */
  #stopped = { count: 0, weight: 0 };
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
  #refusals = 0;

  constructor(link: Link, pool: Pool) {
    this.#link = link;
    this.#pool = pool;
  }

  get size(): number {
    return this.#list.size;
  }

  /** About how many bytes it takes to reopen it. */
  get weight(): number {
    return this.#weight;
  }

  /** Whether it is about to reopen, so that further subscriptions cost only their own results. */
  get isDue(): boolean {
    return this.#reopenAt <= performance.now();
  }

  hasRoomFor({ item }: Subscription): boolean {
    return this.#fits(1, item.length);
  }

  canAbsorb(other: Stream): boolean {
    return other !== this && this.#fits(other.size, other.#characters);
  }

  #fits(count: number, characters: number): boolean {
    return this.size + count <= LIST_LENGTH_MAX && this.#characters + characters <= LIST_CHARACTERS_MAX;
  }

  add(subscription: Subscription): void {
    this.#enlist(subscription);
    this.reopen();
  }

  #enlist(subscription: Subscription): void {
    this.#list.add(subscription);
    this.#characters += subscription.item.length;
    this.#weight += subscription.weight;
  }

  /**
   * Takes over the subscriptions of a stream, which must not be used again. That one delivers nothing
   * from now on, and this one reopens with strict results, so none goes back in time.
   */
  absorb(other: Stream): void {
    for (const subscription of other.#list) {
      // A listener may cause this merge while it is told of its own end.
      if (!subscription.hasEnded) this.#enlist(subscription);
    }
    other.#list.clear();
    other.#close();
    this.reopen();
  }

  /** Returns whether it had the subscription. The node goes on serving that until the stream reopens. */
  remove(subscription: Subscription): boolean {
    if (!this.#list.delete(subscription)) return false;
    this.#characters -= subscription.item.length;
    this.#weight -= subscription.weight;
    this.#unanswered.delete(subscription);
    if (this.#list.size === 0) this.#close();
    else if (subscription.hasEnded) this.#reopenIn(Infinity);
    else {
      this.#stopped.count++;
      this.#waste(subscription.weight);
    }
    return true;
  }

  /**
   * Shrinking sends all other results again, so it waits until the stopped subscriptions have cost
   * half as much. Their number matters too, because small ones also count against a node's limit.
   */
  #waste(weight: number): void {
    this.#stopped.weight += weight;
    const isWorthwhile = 2 * this.#stopped.weight >= this.#weight || this.#stopped.count >= this.size;
    this.#reopenIn(isWorthwhile ? SHRINK_AFTER_MS : Infinity);
  }

  /** Soon ends the stopped subscriptions at the node, if there are any. */
  shrink(): void {
    if (this.#stopped.count > 0) this.#reopenIn(SHRINK_AFTER_MS);
  }

  reopen(): void {
    this.#reopenIn(0);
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
    this.#stopped = { count: 0, weight: 0 };
    this.#refusals = 0;
    const body = `{"subscriptions":[${list.map(({ item }) => item).join()}]}`;
    try {
      const { node, reader } = await this.#link.race((node, attempt) => this.#connect(node, body, attempt), signal);
      await this.#read(node, reader, list, signal);
    } catch (error) {
      this.#fail(list, this.#link.failure(error), signal);
    }
  }

  async #connect(node: string, body: string, signal: AbortSignal): Promise<{ node: string; reader: EventReader }> {
    try {
      const headers = { "Content-Type": "application/json" };
      const response = await this.#link.fetch(node + "/v1/live", { method: "POST", body, headers, signal });
      if (!response.ok) throw await failureOf(response);
      return { node, reader: await EventReader.open(response) };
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
    const isRefusal = failure.status === 503 || failure.status === 429;
    if (isRefusal && ++this.#refusals >= REFUSALS_MAX) this.#pool.onStreamRefused(this);
  }

  /** Delivers events, and throws why no more come. */
  async #read(node: string, reader: EventReader, list: readonly Subscription[], signal: AbortSignal): Promise<never> {
    let failure = new Failed(null, { reason: `the connection to ${node} was lost` });
    for await (const { event, data } of reader.events(signal)) {
      if (!data) continue;
      const said = parse(data) as Said;
      if (event === "end") {
        failure = new Failed(said.status ?? null, said);
        break;
      }
      const subscription = list[said.subscription ?? -1];
      if (!subscription) continue;
      if (!this.#list.has(subscription)) {
        this.#waste(data.length);
        continue;
      }
      if (said.status !== undefined) {
        const refusal = new Failed(said.status, said);
        this.#fail([subscription], refusal, signal, node);
        if (!isFinal(refusal)) this.#pool.onSubscriptionRefused();
        continue;
      }
      this.#weight += data.length - subscription.eventLength;
      subscription.eventLength = data.length;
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
