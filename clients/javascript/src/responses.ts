/** What the responses of nodes and gateways mean. */

import { parse } from "./json.js";
// The declarations of the package come from that one file, so the errors are defined there.
import { type Answer, Failed } from "./plimsoll.js";

function objectOf(text: string): Answer | undefined {
  try {
    const answer = parse(text);
    return typeof answer === "object" && answer !== null ? (answer as Answer) : undefined;
  } catch {
    return undefined;
  }
}

export async function failureOf(response: Response): Promise<Failed> {
  const text = await response.text();
  // A gateway answers in its own format.
  const reason = `HTTP ${String(response.status)}: ${JSON.stringify(text.slice(0, 200))}`;
  return new Failed(response.status, objectOf(text) ?? { reason });
}

/** Returns the JSON of a successful response, which must have this field. */
export async function expectJson(response: Response, field: string): Promise<unknown> {
  if (!response.ok) throw await failureOf(response);
  const answer = objectOf(await response.text());
  if (answer && field in answer) return answer;
  throw new Failed(null, { reason: `invalid response from ${response.url}` });
}

export function isFinal(error: unknown): boolean {
  if (!(error instanceof Failed) || error.status === null) return false;
  if (error.status === 500) return "outcome" in error.answer;
  return error.status < 500 && error.status !== 408 && error.status !== 429;
}

/** Whether `fetch` failed before it sent anything. Browsers do not tell. */
function isUnsent(cause: unknown): boolean {
  if (cause instanceof AggregateError) return cause.errors.every(isUnsent);
  const { syscall, code } = (cause ?? {}) as { syscall?: string; code?: string };
  const handshake = /CERT|^UNABLE_TO_VERIFY_LEAF_SIGNATURE$|^UND_ERR_CONNECT_TIMEOUT$/;
  return syscall === "connect" || syscall === "getaddrinfo" || handshake.test(code ?? "");
}

/** Whether the error proves that this one attempt did nothing. */
export function hadNoEffect(error: unknown): boolean {
  if (!(error instanceof Failed)) return error instanceof Error && isUnsent(error.cause);
  const { outcome } = error.answer;
  // Older nodes report an expired id as aborted, although it may have committed before.
  if (outcome === "aborted") return !error.message.startsWith("the transaction id has expired");
  const status = error.status ?? 0;
  return outcome === "refused" || (outcome === undefined && status >= 400 && status < 500);
}

/** Whether the id was too far ahead of the cluster's time. Nodes do not record that abort. */
export function isFromFuture(error: unknown): boolean {
  const isAborted = error instanceof Failed && error.answer.outcome === "aborted";
  return isAborted && error.message.startsWith("the transaction id was created");
}
