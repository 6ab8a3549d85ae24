// The checked files that a client keeps in memory, by their digests.
//
// Invariant: the cache grants no access. A download uses it only after the server has agreed.
import type { Client } from "../client.js";
import { type Attachment, Kind, type RoomEvent } from "../protocol.js";

const BYTES_MAX = 64 * 2 ** 20;
const FILES_MAX = 1_000;

/** The attachment under which a file was last read. */
export interface Holder {
  room: string;
  seq: string | undefined;
  id: string;
}

export class FileCache {
  /** The least recently used is the first. */
  readonly #files = new Map<string, Holder & { blob: Blob }>();
  #bytes = 0;
  #isClosed = false;

  constructor(client: Client) {
    client.on("state", ({ status }) => {
      this.#isClosed = status === "closed";
      if (this.#isClosed) this.drop(() => true);
    });
    client.connection.on("push", ({ room, event }) => {
      if (event?.kind === Kind.erasure || event?.kind === Kind.edit) this.drop((holder) => holder.room === room && ends(event, holder));
    });
  }

  get({ sha256, size }: Attachment): Blob | undefined {
    const blob = this.#files.get(sha256)?.blob;
    return blob?.size === size ? blob : undefined;
  }

  put(sha256: string, blob: Blob, holder: Holder): void {
    if (this.#isClosed || blob.size > BYTES_MAX) return;
    this.#delete(sha256);
    this.#files.set(sha256, { ...holder, blob });
    this.#bytes += blob.size;
    this.drop(() => this.#bytes > BYTES_MAX || this.#files.size > FILES_MAX);
  }

  drop(matches: (holder: Holder) => boolean): void {
    for (const [sha256, file] of this.#files) if (matches(file)) this.#delete(sha256);
  }

  #delete(sha256: string): void {
    this.#bytes -= this.#files.get(sha256)?.blob.size ?? 0;
    this.#files.delete(sha256);
  }
}

/** Whether an erasure or an edit may end a file. A file that was read without `seq` may belong to any message. */
function ends({ kind, parent, body }: RoomEvent, { seq, id }: Holder): boolean {
  const message = kind === Kind.edit ? parent : (body as { erased?: string } | undefined)?.erased;
  return (seq ?? message) === message && !JSON.stringify(body ?? null).includes(id);
}

const caches = new WeakMap<object, FileCache>();

/** An `Admin` has no cache, because it learns of no erasure. */
export function cacheOf(caller: object): FileCache | undefined {
  if ("connection" in caller && !caches.has(caller)) caches.set(caller, new FileCache(caller as Client));
  return caches.get(caller);
}
