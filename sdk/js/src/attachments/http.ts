// Requests to signed URLs.
//
// Invariant: no request has the chat token, and no error quotes a URL, whose signature grants access.
import { throwIfAborted } from "../abort.js";
import { ClientError } from "../errors.js";
import { backoff, sleep } from "../retry.js";

const RETRY_MS = 60_000;
const CHUNK = 65_536;
const ANONYMOUS = { credentials: "omit", redirect: "error", referrerPolicy: "no-referrer" } as const;

/** In bytes. It starts again if the transfer is repeated. */
export interface Progress {
  loaded: number;
  total: number;
}

export interface TransferOptions {
  /** Cancels the transfer, which then rejects with the signal's reason. */
  signal?: AbortSignal;
  onProgress?: (progress: Progress) => void;
  /** How long the pauses between failed attempts may last together. The default is a minute. */
  retryMs?: number;
}

/** The reply to `upload`, `forward` or `download`. */
export interface Target {
  url: string;
  expires_at: string;
  headers?: readonly { name: string; value: string }[];
}

/** A signed URL, and the command that gives a fresh one. */
interface Grant<T> {
  first?: T;
  sign: () => Promise<T>;
}

/** Repeats a request after a temporary failure, and returns the target that has worked. `request` resolves with the status. */
async function persist<T extends Target>(what: string, { first, sign }: Grant<T>, options: TransferOptions, request: (target: T) => Promise<number>): Promise<T> {
  const { signal, retryMs = RETRY_MS } = options;
  let target = first ?? (await sign());
  let isFresh = true;
  for (let attempt = 1, leftMs = retryMs; ; attempt++) {
    let status = 0;
    let cause: unknown;
    throwIfAborted(signal);
    try {
      status = await request(target);
    } catch (error) {
      cause = error;
    }
    throwIfAborted(signal);
    if (status >= 200 && status < 300) return target;

    // The store's refusal shows an expiry even if this clock is wrong.
    const hasExpired: boolean = status === 403 && !isFresh;
    const isTemporary = status === 0 || status === 408 || status === 429 || status >= 500;
    if (!hasExpired && !(isTemporary && leftMs > 0)) {
      const problem = status ? `answered with status ${status}` : "cannot be reached, or does not allow this origin";
      throw new ClientError("transfer_failed", `the ${what} failed: the store at ${new URL(target.url).host} ${problem}`, cause);
    }

    const pauseMs = hasExpired ? 0 : Math.min(leftMs, backoff(attempt));
    leftMs -= pauseMs;
    await sleep(pauseMs, signal);

    // Each URL of an upload counts against the quota, so a valid one is used again.
    isFresh = hasExpired || Number(target.expires_at) <= Date.now();
    if (isFresh) target = await sign();
  }
}

function headersOf({ headers = [] }: Target): Record<string, string> {
  return Object.fromEntries(headers.map(({ name, value }) => [name, value]));
}

export async function put<T extends Target>(sign: () => Promise<T>, body: Blob, options: TransferOptions): Promise<T> {
  const send = "XMLHttpRequest" in globalThis ? putWithXhr : putWithFetch;
  const used = await persist("upload", { sign }, options, (target) => send(target.url, headersOf(target), body, options));
  options.onProgress?.({ loaded: body.size, total: body.size });
  return used;
}

export function copy<T extends Target>(sign: () => Promise<T>, options: TransferOptions): Promise<T> {
  return persist("copy", { sign }, options, async (target) => {
    const response = await fetch(target.url, { ...ANONYMOUS, method: "PUT", headers: headersOf(target), signal: options.signal });
    // S3 sends its status before it has copied, and reports a later failure in the body.
    return (await response.text()).includes("<Error>") && response.ok ? 500 : response.status;
  });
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
export async function get(grant: Grant<Target>, total: number, options: TransferOptions): Promise<BlobPart[]> {
  const { signal, onProgress } = options;
  let chunks: BlobPart[] = [];
  await persist("download", grant, options, async ({ url }) => {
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
