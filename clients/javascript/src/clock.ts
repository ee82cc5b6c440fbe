import type { Reply } from "./transport.js";

/** Nodes keep outcomes for so long, and refuse an id that is older. */
const OUTCOME_WINDOW_MS = 600_000;
/** Far more than the clocks of nodes differ. */
const MARGIN_MS = 5000;

/** The cluster's time when a node answered, in Unix milliseconds. A gateway may not tell it. */
export function timeOf(response: Reply): number | undefined {
  const time = Number(response.headers.get("plimsoll-time"));
  return time > 0 && time < 2 ** 48 && Number.isInteger(time) ? time : undefined;
}

/** The cluster's time as the last response told it, since this device's clock may be wrong. */
export class Clock {
  #aheadMs = 0;

  now(): number {
    return Math.max(0, Math.floor(Date.now() + this.#aheadMs));
  }

  learn(response: Reply): void {
    const time = timeOf(response);
    if (time !== undefined) this.#aheadMs = time - Date.now();
  }

  /**
   * Returns a test for an id that is made now. Given the time of a later response, it says whether
   * the id was already too old when it was made, so that no attempt under it can ever commit.
   */
  expiryTest(): (time: number) => boolean {
    const [made, wall, steady] = [this.now(), Date.now(), performance.now()];
    // The steady clock may stop while the device sleeps, and the other one may be set back.
    const elapsed = () => Math.max(Date.now() - wall, performance.now() - steady);
    return (time) => time - elapsed() - made > OUTCOME_WINDOW_MS + MARGIN_MS;
  }
}
