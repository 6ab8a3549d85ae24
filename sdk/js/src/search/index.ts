// Search, which is a request over HTTP to the edge of a client's connection.
import { childController, throwIfAborted } from "../abort.js";
import type { Client } from "../client.js";
import { ClientError, isError, refusal, ServerError, TigerChatError, type WireError } from "../errors.js";
import type { Json, U64 } from "../protocol.js";
import { DEADLINE_MS, retryDelay, sleep } from "../retry.js";

/** A person is waiting, so a failure is reported soon. */
const ATTEMPTS_MAX = 3;
/** The attempts while the connection replaces an expired token. */
const RENEWAL_ATTEMPTS_MAX = 8;

export interface SearchQuery {
  /** Words, "phrases" and prefixes*. Without it, all messages that pass the filters match. */
  query: string;
  /** Leaves out the messages with any of these words, "phrases" and prefixes*. */
  exclude?: string;
  /** Only messages with files. */
  has_attachments?: boolean;
  rooms?: readonly string[];
  /** The authors. */
  users?: readonly string[];
  /** Unix milliseconds. */
  since_time?: number;
  until_time?: number;
  order?: "relevance" | "newest" | "oldest";
  /** 20 by default, and at most 100. */
  limit?: number;
  /** That of the previous page of the same query. */
  cursor?: string;
}

export interface SearchHit {
  room: string;
  epoch: U64;
  seq: U64;
  user: string;
  /** Unix nanoseconds. */
  time: U64;
  parent?: U64;
  body: Json;
  /** A user's text: never insert it as HTML. */
  text: string;
  /** The matches, each as `text.slice(start, end)`. */
  highlights: { start: number; end: number }[];
}

export interface SearchPage {
  hits: SearchHit[];
  /** Absent on the last page. */
  cursor?: string;
  /** A shard does not answer, so hits may be missing. */
  partial?: boolean;
}

/** One page of the messages that match and that the user may read. It fails with `unsupported` if the server has no search service. */
export async function search(client: Client, query: Partial<SearchQuery>, { signal }: { signal?: AbortSignal } = {}): Promise<SearchPage> {
  if (!("state" in (client as object))) throw new ClientError("invalid_argument", "search needs a client from `connect`: a backend calls POST /v1/search");
  const body = JSON.stringify({ ...query, offsets: "utf-16" });
  for (let attempt = 1; ; attempt++) {
    // A call waits for a connection, and fails if the client is closed.
    while (client.state.status !== "connected") await client.call("ping", {}, { signal });
    const outcome = await post(client, client.state.edge, body, signal);
    throwIfAborted(signal);
    if (!(outcome instanceof TigerChatError)) return outcome;
    const isTemporary = outcome instanceof ServerError ? outcome.temporary : true;
    if (attempt >= (isError(outcome, "token_expired") ? RENEWAL_ATTEMPTS_MAX : isTemporary ? ATTEMPTS_MAX : 1)) throw outcome;
    await sleep(retryDelay(outcome, attempt - 1), signal);
  }
}

async function post(client: Client, edge: string, body: string, signal?: AbortSignal): Promise<SearchPage | TigerChatError> {
  const { token, as } = client.login!;
  const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json", ...(as && { "TigerChat-As": encodeURIComponent(as) }) };
  const limit = childController(signal);
  const timer = setTimeout(() => limit.abort(), DEADLINE_MS / ATTEMPTS_MAX);
  try {
    const url = edge.replace(/^ws(.*)ws$/, "http$1search");
    const response = await fetch(url, { method: "POST", headers, body, redirect: "error", signal: limit.signal });
    const reply = (await response.json().catch(() => undefined)) as (SearchPage & { error?: WireError }) | undefined;
    if (response.ok && Array.isArray(reply?.hits)) return reply;
    if (reply?.error?.code) return new ServerError(reply.error);
    if (response.status === 404) return refusal("unsupported", 10007, "the server has no search");
    return new ClientError("transfer_failed", `the search failed: the edge answered with status ${response.status}`);
  } catch (cause) {
    // The error for a header that cannot be sent would quote the token.
    return new ClientError("transfer_failed", "the search failed: the edge does not answer", String(cause).includes(token) ? undefined : cause);
  } finally {
    clearTimeout(timer);
    limit.abort();
  }
}
