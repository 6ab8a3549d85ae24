import type { Params, U64 } from "../protocol.js";

export type WriteMethod = "publish" | "edit" | "react" | "erase" | "read";

/** A command that waits for its outcome. It is plain JSON. */
export type OutboxEntry = {
  /** Identifies the entry in its store. Unlike `key`, it never changes. */
  id: string;
  /** The key of the committed event. It is absent until the client knows the server's time. */
  key?: string;
  /** The author and their tenant, if the client knew them by then. No client of another user or tenant sends the entry. */
  user?: string;
  tenant?: number;
  /** The id of the failed entry that this one retries. */
  replaces?: string;
  /** The room's epoch, if it was known at the time of the call. Unlike `params.epoch`, it is left out for a server that cannot check it. */
  epoch?: U64;
  /** The cluster id under which the client has seen its `seq` or `parent`. A recovery can give that number to another message. */
  cluster?: string;
} & { [M in WriteMethod]: { method: M; params: Params<M> } }[WriteMethod];

/** Texts of JSON by key. Neither has a line break. */
export interface RecordStore {
  load(): Promise<Record<string, string>>;
  /** Resolves when the record is durable or, without `json`, removed. */
  put(key: string, json: string | undefined): Promise<void>;
  /** For a store that clients share: reports each `put` of another client. Returns a function that stops that. */
  watch?(listener: (key: string, json: string | undefined) => void): () => void;
  /** For a store that clients share: reports a text to the other clients' `watch` listeners, without storing it. */
  announce?(key: string, json: string): void;
}

/** Keeps the outbox across restarts. Operations must take effect in the order of their calls. */
export interface OutboxStore {
  /** The entries, oldest first. It opens the store: at the start, and after `close` for a logout. */
  load(): Promise<OutboxEntry[]>;
  /** Resolves when the entry is durable. */
  add(entry: OutboxEntry): Promise<void>;
  /**
   * Durably replaces the entry's key with `key` if it still is `expected`, and returns the key that it then has. Where clients
   * share a store this must be atomic, and return the last key of a removed entry, or undefined if that is forgotten.
   */
  swapKey(id: string, expected: string | undefined, key: string): Promise<string | undefined>;
  remove(id: string): Promise<void>;
  /** Durably gives an entry from before the first connection its owner, unless it has another. The entry keeps its place. */
  claimEntry?(id: string, owner: Pick<OutboxEntry, "user" | "tenant">): Promise<void>;
  /** For a store that clients share: atomically adds the entry unless one with the same `replaces` was added before, and returns whether it did. */
  addRetry?(entry: OutboxEntry): Promise<boolean>;
  /** For a store that clients share: its entries now, oldest first. The caller already has those with the `known` ids. */
  reload?(known: ReadonlySet<string>): Promise<OutboxEntry[]>;
  /** For a store that clients share: atomically removes the entry unless another client may have sent it, and returns whether it did. */
  withdraw?(id: string): Promise<boolean>;
  /** Keeps failed entries and recent views. Without it, they end with the client. */
  readonly clientRecords?: RecordStore;
  close?(): Promise<void>;
}

/** The default store. It keeps nothing, so pending messages end with the client. */
export function memoryStore(): OutboxStore {
  return {
    load: () => Promise.resolve([]),
    add: () => Promise.resolve(),
    swapKey: (_id, _expected, key) => Promise.resolve(key),
    remove: () => Promise.resolve(),
  };
}
