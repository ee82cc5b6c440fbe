import { createParser } from "eventsource-parser";

/** A node sends an event at least every five seconds, so a longer silence means that it hangs. */
const SILENCE_MAX_MS = 7000;

/** A complete server-sent event. One without data only advances the cursor. */
export interface ServerEvent {
  id?: string | undefined;
  event?: string | undefined;
  data?: string;
}

/** The events of a response. */
export class EventReader {
  readonly #reader: ReadableStreamDefaultReader<Uint8Array> | undefined;
  readonly #decoder = new TextDecoder();
  readonly #events: ServerEvent[] = [];
  readonly #parser = createParser({
    onId: (id) => this.#events.push({ id }),
    onEvent: (event) => {
      // `onId` has just reported this event's id, which must not count before its data.
      if (event.id !== undefined) this.#events.pop();
      this.#events.push(event);
    },
  });

  private constructor(response: Response) {
    this.#reader = response.body?.getReader();
  }

  /** Waits for the first event, which shows that the node serves. */
  static async open(response: Response): Promise<EventReader> {
    const reader = new EventReader(response);
    if (await reader.#fill()) return reader;
    throw new Error(`${response.url} sent no event`);
  }

  /** Yields the events until the connection ends, breaks or falls silent, or the signal aborts. */
  async *events(signal: AbortSignal): AsyncGenerator<ServerEvent, void> {
    signal.addEventListener("abort", this.close);
    try {
      do {
        for (const event of this.#events.splice(0)) {
          if (signal.aborted) return;
          yield event;
        }
      } while (!signal.aborted && (await this.#fill()));
    } finally {
      signal.removeEventListener("abort", this.close);
      this.close();
    }
  }

  readonly close = () => void this.#reader?.cancel().catch(() => undefined);

  /** Reads until there is an event. Returns false if none will come. */
  async #fill(): Promise<boolean> {
    while (this.#events.length === 0) {
      const timer = setTimeout(this.close, SILENCE_MAX_MS);
      const chunk = await this.#reader?.read().catch(() => undefined);
      clearTimeout(timer);
      if (!chunk || chunk.done) return false;
      this.#parser.feed(this.#decoder.decode(chunk.value, { stream: true }));
    }
    return true;
  }
}
