/** The consumer of a durable feed. */

import type { FeedBatch } from "./plimsoll.js";
import { isFinal } from "./responses.js";

/** Each request takes several reads and perhaps a commit, so a second node is asked only this late. */
export const FEED_HEDGE_MIN_MS = 2000;
/** While a feed has nothing, the pause between two requests doubles from the first to the second. */
const PAUSE_MIN_MS = 5;
const PAUSE_MAX_MS = 200;

export interface FeedSource<Entry> {
  /** Asks the nodes until the deadline, or until `closed` aborts. */
  post(step: "next" | "acknowledge", body: object, closed?: AbortSignal): Promise<unknown>;
  /** The key and the row of an entry. A deletion has no row. */
  decode(entry: Entry): [unknown, unknown];
}

interface Next<Entry> {
  batch: { rows: Entry[]; mark: string; starts_over: boolean } | null;
  continues: boolean;
}

/** Only the first request has a deadline. */
export async function* batches<Entry>(
  source: FeedSource<Entry>,
  mark: string | null,
  closed: AbortSignal,
): AsyncGenerator<FeedBatch, void> {
  let [continues, pause] = [false, PAUSE_MIN_MS];
  const acknowledge = async (applied: string) => {
    [mark, continues] = [applied, true];
    for (;;) {
      try {
        await source.post("acknowledge", { mark });
        return;
      } catch (error) {
        if (isFinal(error) || closed.aborted) throw error;
      }
    }
  };
  for (let hasBegun = false; !closed.aborted; hasBegun = true) {
    const after = mark;
    const answer = (await source.post("next", { mark, continues }, closed).catch((error: unknown) => {
      if (!closed.aborted && (!hasBegun || isFinal(error))) throw error;
    })) as Next<Entry> | undefined;
    if (!answer) continue;
    const { batch } = answer;
    continues = answer.continues;
    if (!batch) {
      await new Promise((resolve) => setTimeout(resolve, pause));
      pause = Math.min(2 * pause, PAUSE_MAX_MS);
      continue;
    }
    pause = PAUSE_MIN_MS;
    const entries = batch.rows.map((entry) => source.decode(entry));
    yield {
      rows: entries.filter(([, row]) => row !== undefined),
      deleted: entries.filter(([, row]) => row === undefined).map(([key]) => key),
      mark: batch.mark,
      startsOver: batch.starts_over,
      follows: (stored) => (stored ?? null) === after,
      acknowledge: () => acknowledge(batch.mark),
    };
  }
}
