import { createParser } from "eventsource-parser";

/** A node sends a watch an event every five seconds, so a longer silence means that it hangs. */
const SILENCE_MAX_MS = 7000;

/** A complete server-sent event. One without data only advances the cursor. */
export interface ServerEvent {
  id?: string | undefined;
  event?: string | undefined;
  data?: string;
}

/** Yields the events of a response until its connection ends, breaks or falls silent. */
export async function* readEvents(response: Response): AsyncGenerator<ServerEvent, void> {
  if (!response.body) return;
  const reader = response.body.getReader();
  const close = () => void reader.cancel().catch(() => undefined);
  const decoder = new TextDecoder();
  const events: ServerEvent[] = [];
  const parser = createParser({
    onId: (id) => events.push({ id }),
    onEvent: (event) => {
      // `onId` has just reported this event's id, which must not count before its data.
      if (event.id !== undefined) events.pop();
      events.push(event);
    },
  });
  try {
    for (;;) {
      const timer = setTimeout(close, SILENCE_MAX_MS);
      const chunk = await reader.read().catch(() => undefined);
      clearTimeout(timer);
      if (!chunk || chunk.done) return;
      parser.feed(decoder.decode(chunk.value, { stream: true }));
      yield* events.splice(0);
    }
  } finally {
    close();
  }
}
