// Requests to signed URLs.
//
// Invariant: no request has the chat token, and no error quotes a URL, whose signature grants access.
import { ClientError } from "../errors.js";
import { backoff, sleep } from "../retry.js";

const ATTEMPTS_MAX = 3;
const CHUNK = 65_536;
const ANONYMOUS = { credentials: "omit", redirect: "error", referrerPolicy: "no-referrer" } as const;

/** In bytes. It starts again if the transfer is repeated. */
export interface Progress {
  loaded: number;
  total: number;
}

export interface TransferOptions {
  /** Cancels the transfer, which then rejects with the signal's reason. Nothing else limits its time. */
  signal?: AbortSignal;
  onProgress?: (progress: Progress) => void;
}

/** Repeats a request after a network failure or a temporary status. `request` resolves with the status. */
async function persist(what: string, url: string, signal: AbortSignal | undefined, request: () => Promise<number>): Promise<void> {
  for (let attempt = 1; ; await sleep(backoff(attempt++), signal)) {
    let status = 0;
    let cause: unknown;
    signal?.throwIfAborted();
    try {
      status = await request();
    } catch (error) {
      cause = error;
    }
    signal?.throwIfAborted();
    if (status >= 200 && status < 300) return;
    if (attempt < ATTEMPTS_MAX && (status === 0 || status === 429 || status >= 500)) continue;
    const problem = status ? `answered with status ${status}` : "cannot be reached, or does not allow this origin";
    throw new ClientError("transfer_failed", `the ${what} failed: the store at ${new URL(url).host} ${problem}`, cause);
  }
}

export async function put(url: string, headers: Record<string, string>, body: Blob, options: TransferOptions): Promise<void> {
  const send = "XMLHttpRequest" in globalThis ? putWithXhr : putWithFetch;
  await persist("upload", url, options.signal, () => send(url, headers, body, options));
  options.onProgress?.({ loaded: body.size, total: body.size });
}

/** A browser's `fetch` reports no progress. */
function putWithXhr(url: string, headers: Record<string, string>, body: Blob, { signal, onProgress }: TransferOptions): Promise<number> {
  return new Promise((resolve) => {
    const request = new XMLHttpRequest();
    const abort = (): void => request.abort();
    request.open("PUT", url);
    for (const [name, value] of Object.entries(headers)) request.setRequestHeader(name, value);
    request.upload.onprogress = ({ loaded }) => onProgress?.({ loaded, total: body.size });
    request.onloadend = () => {
      signal?.removeEventListener("abort", abort);
      resolve(request.status);
    };
    signal?.addEventListener("abort", abort);
    request.send(body);
  });
}

async function putWithFetch(url: string, headers: Record<string, string>, body: Blob, { signal, onProgress }: TransferOptions): Promise<number> {
  let loaded = 0;
  const pull = async (stream: ReadableStreamDefaultController<Uint8Array>): Promise<void> => {
    const chunk = new Uint8Array(await body.slice(loaded, loaded + CHUNK).arrayBuffer());
    if (chunk.length === 0 || signal?.aborted) return stream.close();
    onProgress?.({ loaded, total: body.size });
    loaded += chunk.length;
    stream.enqueue(chunk);
  };
  // A store refuses chunks, and a service worker cannot give a stream a length.
  const counted = onProgress && body.size > 0 && "process" in globalThis && {
    body: new ReadableStream({ pull }), duplex: "half", headers: { ...headers, "content-length": String(body.size) },
  };
  const response = await fetch(url, { ...ANONYMOUS, method: "PUT", headers, body, signal, ...counted });
  await response.body?.cancel();
  return response.status;
}

/** The response's bytes. It stops at the first chunk that goes beyond `total`. */
export async function get(url: string, total: number, { signal, onProgress }: TransferOptions): Promise<BlobPart[]> {
  let chunks: BlobPart[] = [];
  await persist("download", url, signal, async () => {
    const response = await fetch(url, { ...ANONYMOUS, cache: "no-store", signal });
    const reader = response.body?.getReader();
    chunks = [];
    for (let loaded = 0; reader && response.ok && loaded <= total; ) {
      const { value } = await reader.read();
      if (!value) break;
      chunks.push(value);
      loaded += value.length;
      if (loaded <= total) onProgress?.({ loaded, total });
    }
    await reader?.cancel();
    return response.status;
  });
  return chunks;
}
