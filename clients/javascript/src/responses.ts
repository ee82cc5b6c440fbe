/** What the responses of nodes and gateways mean. */

import { parse } from "./json.js";
// The declarations of the package come from that one file, so the errors are defined there.
import { type Answer, Failed } from "./plimsoll.js";
import type { Reply } from "./transport.js";

/** What a gateway answers by itself while it has no route to a node, as during a restart. */
const NO_ROUTE = [302, 303, 307, 404, 405, 421];
const unrouted = new WeakSet<Failed>();

function objectOf(text: string): Answer | undefined {
  try {
    const answer = parse(text);
    return typeof answer === "object" && answer !== null ? (answer as Answer) : undefined;
  } catch {
    return undefined;
  }
}

export async function failureOf(response: Reply): Promise<Failed> {
  const text = await response.text();
  // A node gives a reason, and a gateway answers in its own format.
  const answer = objectOf(text);
  const reason = `HTTP ${String(response.status)}: ${JSON.stringify(text.slice(0, 200))}`;
  const failed = new Failed(response.status, answer ?? { reason });
  if (NO_ROUTE.includes(response.status) && answer?.reason === undefined) unrouted.add(failed);
  return failed;
}

/** Whether a gateway has answered in place of a node that it may reach again soon. */
export function isUnrouted(failed: Failed): boolean {
  return unrouted.has(failed);
}

/** Returns the JSON of a successful response, which must have this field. */
export async function expectJson(response: Reply, field: string): Promise<unknown> {
  if (!response.ok) throw await failureOf(response);
  const answer = objectOf(await response.text());
  if (answer && field in answer) return answer;
  throw new Failed(null, { reason: `invalid response from ${response.url}` });
}

/** Returns the bytes of a successful response, unless it is a gateway's own page. */
export async function valueOf(response: Reply): Promise<Uint8Array> {
  const { headers } = response;
  // A gateway's CORS rules may hide the node's header, but never the type.
  const mayBeHidden = response.type === "cors" && headers.get("content-type") === "application/octet-stream";
  if (headers.has("plimsoll-at") || mayBeHidden) return new Uint8Array(await response.arrayBuffer());
  await response.body?.cancel();
  throw new Failed(null, { reason: `invalid response from ${response.url}` });
}

export function isFinal(error: unknown): boolean {
  if (!(error instanceof Failed) || error.status === null || isUnrouted(error)) return false;
  if (error.status === 500) return "outcome" in error.answer;
  return error.status < 500 && error.status !== 408 && error.status !== 429;
}

/** Whether a request failed before it sent anything. Browsers do not tell. */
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
