/**
 * Spreads the live queries of a client over a few streams.
 *
 * Adding to a stream sends all its results again, so a newcomer gets a stream of its own, and streams
 * merge when there are too many. Their weights come to differ by large factors, like the levels of an
 * LSM tree, and a heavy one is seldom touched. Two streams would not do: beside n subscriptions, a
 * newcomer would still cost about sqrt(2n) results.
 */

import { type Link, type Pool, Stream } from "./stream.js";
import type { Subscription } from "./subscription.js";

/**
 * Subscriptions that arrive together also absorb the streams of up to so many times their weight.
 * Otherwise batches would leave streams of equal weight, and no light one for later newcomers.
 */
const BATCH_REACH = 4;

/** How many streams so many subscriptions may have, unless they do not fit. */
function streamsMax(subscriptions: number): number {
  // A browser has six connections to a host for the streams and calls of all its tabs.
  const isBrowser = (globalThis as { location?: unknown }).location !== undefined;
  if (isBrowser) return Math.min(1 + Math.floor(subscriptions / 250), 4);
  // Lists that are over half full cannot merge, so there must be a few streams besides those.
  return Math.min(1 + Math.floor(subscriptions / 100), Math.max(5, 3 + Math.floor(subscriptions / 500)));
}

export class StreamPool implements Pool {
  readonly #link: Link;
  #all: Stream[] = [];
  #headers: string | undefined;

  constructor(link: Link) {
    this.#link = link;
  }

  add(subscription: Subscription): void {
    this.#followHeaders();
    const weight = this.#streams.reduce((sum, stream) => sum + stream.weight, 0);
    subscription.eventLength = Math.max(0, Math.floor(weight / Math.max(1, this.#size)) - subscription.item.length);
    const due = this.#streams.find((stream) => stream.isDue && stream.hasRoomFor(subscription));
    if (due) {
      due.add(subscription);
      this.#absorbUpTo(due, BATCH_REACH * due.weight);
      return;
    }
    const stream = new Stream(this.#link, this);
    stream.add(subscription);
    this.#all = [...this.#streams, stream];
    if (this.#streams.length > streamsMax(this.#size)) this.#merge(stream);
  }

  remove(subscription: Subscription): void {
    if (!this.#all.some((stream) => stream.remove(subscription))) return;
    this.#followHeaders();
    const allowed = streamsMax(this.#size);
    if (this.#streams.length > allowed) this.#mergeLightest();
    // So few results are cheap to send again.
    if (allowed === 1) this.#shrink();
  }

  onStreamRefused(stream: Stream): void {
    if (stream.size > 0 && !this.#merge(stream)) this.#mergeLightest();
  }

  onSubscriptionRefused(): void {
    this.#shrink();
  }

  /** Those in use, the lightest first. */
  get #streams(): Stream[] {
    return this.#all.filter(({ size }) => size > 0).sort((a, b) => a.weight - b.weight);
  }

  get #size(): number {
    return this.#all.reduce((sum, { size }) => sum + size, 0);
  }

  #shrink(): void {
    for (const stream of this.#streams) stream.shrink();
  }

  /** A heavy stream may stay open for days, and would end for good when its old token is revoked. */
  #followHeaders(): void {
    const headers = this.#link.headers();
    if (headers === this.#headers) return;
    this.#headers = headers;
    for (const stream of this.#streams) stream.reopen();
  }

  #mergeLightest(): void {
    const [lightest] = this.#streams;
    if (lightest) this.#merge(lightest);
  }

  /**
   * Moves the subscriptions of a stream to another one, and returns whether any had room.
   *
   * Always choosing the lightest would let that grow until each newcomer is costly. So all candidates
   * earn the same credit until one has its weight, and that one also absorbs the lighter ones. A heavy
   * stream thus reopens only after the light ones have cost about as much.
   */
  #merge(guest: Stream): boolean {
    const hosts = this.#streams.filter((stream) => stream.canAbsorb(guest));
    const lack = ({ weight, credit }: Stream) => Math.max(0, weight - credit);
    const least = Math.min(...hosts.map(lack));
    const host = hosts.filter((stream) => lack(stream) === least).pop();
    if (!host) return false;
    for (const stream of hosts) stream.credit += least;
    host.credit = 0;
    const { weight } = host;
    host.absorb(guest);
    this.#absorbUpTo(host, weight);
    return true;
  }

  #absorbUpTo(host: Stream, weight: number): void {
    for (const stream of this.#streams) {
      if (stream.weight <= weight && host.canAbsorb(stream)) host.absorb(stream);
    }
  }
}
