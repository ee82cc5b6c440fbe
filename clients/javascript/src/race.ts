/** The shortest wait before a request also goes to the next node. */
const HEDGE_MIN_MS = 200;
/** The first and the longest pause before a node that has failed is asked again. */
export const BACKOFF_MIN_MS = 20;
const BACKOFF_MAX_MS = 250;
/** The same for streams, whose clients keep trying throughout an outage. */
const STREAM_BACKOFF_MAX_MS = 2000;

export interface Race<T> {
  /** In the order to try. The node that answers is rotated to the front. */
  nodes: string[];
  deadlineMs: number;
  /** The signal aborts every attempt but the one that wins. */
  attempt: (node: string, signal: AbortSignal) => Promise<T>;
  /** Whether another attempt would fail in the same way. */
  isFinal: (error: unknown) => boolean;
  /** Makes the error for the deadline from the last failure, if there was one. */
  timedOut: (last: unknown) => Error;
  /** Given for a stream, whose subscriber may leave. It ends the race as the deadline does. */
  closed?: AbortSignal | undefined;
  /** A longer wait before the next node is asked, for a costly request. */
  hedgeMinMs: number;
}

/**
 * Races attempts at the nodes, beginning with the one that answered last.
 *
 * A slow attempt stays open while the next node is asked, so a short wait costs a slow transaction
 * only a duplicate request, where a short timeout would never let it finish.
 */
export class Racer {
  readonly #latencies = new Array<number>(16).fill(0);

  /** Follows the latency, lest a distant or busy cluster get every request several times. */
  #hedgeMs(deadlineMs: number, least: number): number {
    const usual = [...this.#latencies].sort((a, b) => b - a)[3] ?? 0;
    return Math.max(HEDGE_MIN_MS, Math.min(Math.max(least, 2 * usual), deadlineMs / 4));
  }

  /** Resolves to the first result. Rejects with the first final failure, or at the deadline. */
  async run<T>({ nodes, deadlineMs, attempt, isFinal, timedOut, closed, hedgeMinMs }: Race<T>): Promise<T> {
    let nextStart = performance.now();
    const end = nextStart + deadlineMs;
    const hedge = this.#hedgeMs(deadlineMs, hedgeMinMs);
    const targets = nodes.map((node) => ({ node, due: nextStart, backoff: BACKOFF_MIN_MS, open: 0 }));
    const running = new Set<AbortController>();
    const decided: { node: string; began: number; control: AbortController; result: Promise<T> }[] = [];
    let last: unknown;
    let wake: (() => void) | undefined;
    const onClosed = () => {
      for (const control of running) control.abort();
      wake?.();
    };
    closed?.addEventListener("abort", onClosed);

    const start = async (target: (typeof targets)[number], began: number) => {
      const control = new AbortController();
      running.add(control);
      // Only the connection may hang, so the node gets further ones, ever more rarely.
      target.due = began + hedge * 3 ** ++target.open;
      nextStart = began + hedge;
      const ended = { node: target.node, began, control, result: attempt(target.node, control.signal) };
      try {
        await ended.result;
        decided.unshift(ended);
      } catch (error) {
        if (isFinal(error)) decided.push(ended);
        running.delete(control);
        last = error;
        nextStart = performance.now();
        target.open--;
        target.due = nextStart + (target.backoff * (1 + Math.random())) / 2;
        target.backoff = Math.min(2 * target.backoff, closed ? STREAM_BACKOFF_MAX_MS : BACKOFF_MAX_MS);
      }
      wake?.();
    };

    try {
      for (;;) {
        const now = performance.now();
        const [winner] = decided;
        if (winner) {
          running.delete(winner.control);
          nodes.push(...nodes.splice(0, nodes.indexOf(winner.node)));
          this.#latencies.shift();
          this.#latencies.push(now - winner.began);
          return await winner.result;
        }
        if (!(now < end) || closed?.aborted) throw timedOut(last);
        const target = targets.reduce((best, other) => (other.due < best.due ? other : best));
        const due = Math.max(nextStart, target.due);
        if (due <= now) void start(target, now);
        // It waits even if the attempt took long to start, so that an answer can arrive before the next.
        await new Promise<void>((resolve) => {
          const timer = setTimeout(resolve, Math.min(Math.max(due, nextStart), end) - now);
          wake = () => {
            clearTimeout(timer);
            resolve();
          };
        });
      }
    } finally {
      closed?.removeEventListener("abort", onClosed);
      for (const control of running) control.abort();
    }
  }
}
