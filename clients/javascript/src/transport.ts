/** Sends requests: with `node:http` where that exists, since `fetch` costs several times as much there. */

/** A request whose response is read whole. */
export interface Call {
  method?: string;
  body?: string | Uint8Array<ArrayBuffer> | null;
  headers?: Record<string, string>;
  signal?: AbortSignal;
}

/** What the client reads of a response. */
export interface Reply extends Pick<Response, "ok" | "status" | "type" | "url" | "text" | "arrayBuffer"> {
  headers: Pick<Headers, "get" | "has">;
  body?: Response["body"];
}

/** The parts of `node:http` that are used here. The package must compile without Node's types. */
interface NodeHttp {
  request(url: string, options: Omit<Call, "body">, onResponse: (response: NodeResponse) => void): NodeRequest;
}

interface NodeRequest {
  on(event: "error", listener: (error: Error) => void): void;
  end(body: Call["body"]): void;
  destroy(): void;
}

interface NodeResponse {
  statusCode: number;
  headers: Record<string, string | undefined>;
  on(event: "data", listener: (part: Uint8Array) => void): void;
  on(event: "end" | "error", listener: (error?: Error) => void): void;
}

interface Runtime {
  process?: { getBuiltinModule?(name: string): NodeHttp | undefined };
  location?: unknown;
}

const decoder = new TextDecoder();

export function sendByFetch(url: string, common: Record<string, string>, init: RequestInit): Promise<Response> {
  const headers = new Headers(common);
  new Headers(init.headers).forEach((value, name) => {
    headers.set(name, value);
  });
  // Some frameworks cache what `fetch` returns, whatever the response says.
  return fetch(url, { ...init, headers, cache: "no-store" });
}

export function send(url: string, common: Record<string, string>, call: Call): Promise<Reply> {
  const { process, location } = globalThis as Runtime;
  // A page may have relative addresses and cookies, even where it also has Node's modules.
  const name = /^https:/i.test(url) ? "node:https" : "node:http";
  const http = location === undefined ? process?.getBuiltinModule?.(name) : undefined;
  if (!http) return sendByFetch(url, common, call);
  return new Promise((resolve, reject) => {
    // As with `fetch`, the cause tells whether anything was sent.
    const fail = (cause: unknown) => {
      reject(new TypeError("the request failed", { cause }));
    };
    const options = { method: call.method ?? "GET", headers: { ...common, ...call.headers } };
    const request = http.request(url, options, (response) => {
      const parts: Uint8Array[] = [];
      response.on("data", (part) => parts.push(part));
      response.on("error", fail);
      response.on("end", () => {
        resolve(replyOf(url, response, parts));
      });
    });
    request.on("error", fail);
    call.signal?.addEventListener("abort", () => {
      request.destroy();
    });
    request.end(call.body);
  });
}

function replyOf(url: string, { statusCode: status, headers }: NodeResponse, parts: Uint8Array[]): Reply {
  const content = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
  let offset = 0;
  for (const part of parts) {
    content.set(part, offset);
    offset += part.length;
  }
  return {
    ok: status >= 200 && status < 300,
    status,
    type: "basic",
    url,
    headers: { get: (name) => headers[name] ?? null, has: (name) => name in headers },
    text: () => Promise.resolve(decoder.decode(content)),
    arrayBuffer: () => Promise.resolve(content.buffer),
  };
}
