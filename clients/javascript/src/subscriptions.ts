/** The live queries of a client, as listeners and as iterators. */

import type { Failed } from "./plimsoll.js";
import { StreamPool } from "./pool.js";
import type { Link } from "./stream.js";
import { Subscription } from "./subscription.js";

export class Subscriptions {
  readonly #link: Link;
  readonly #pool: StreamPool;

  constructor(link: Link) {
    this.#link = link;
    this.#pool = new StreamPool(link);
  }

  /** Serves a subscription until the signal aborts or the returned function is called. */
  add(subscription: Subscription, signal: AbortSignal | undefined): () => void {
    const stop = () => {
      signal?.removeEventListener("abort", stop);
      this.#pool.remove(subscription);
    };
    if (signal?.aborted) return stop;
    signal?.addEventListener("abort", stop);
    this.#pool.add(subscription);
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
