/** One live query, and what its subscriber has been told. */

import { stringify } from "./json.js";
import { Aborted, type Answer, type Failed, type Update } from "./plimsoll.js";
import { isFinal } from "./responses.js";

export type Said = Answer & { subscription?: number; status?: number; at?: string };

export class Subscription {
  /** Its entry in the list. */
  readonly item: string;
  update: Update = { output: undefined, error: undefined, at: undefined, isConnected: false };
  /** Why the last attempt to serve it has failed. */
  failure: Failed | undefined;
  /** Whether trying again would fail in the same way. */
  hasEnded = false;
  /** The last result as text, since each stream begins with the current one. */
  result: string | undefined;
  /** The length of the event with its last result, or a guess until there is one. */
  eventLength = 0;
  readonly #notify: () => void;

  constructor(name: string, args: unknown, notify: () => void) {
    const text = stringify(args) ?? "{}";
    this.item = `{"query":${JSON.stringify(name)},"arguments":${text}}`;
    this.#notify = notify;
  }

  /** About how many bytes it takes to list it and to get its result. */
  get weight(): number {
    return this.item.length + this.eventLength;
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
