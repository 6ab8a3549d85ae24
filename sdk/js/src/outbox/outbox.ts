// Messages, edits, reactions and erasures from their creation until their outcome is known.
import { type Calls, snapshot } from "../calls.js";
import { checkConditions } from "../conditions.js";
import type { Connection } from "../connection.js";
import { guarded } from "../emitter.js";
import { ClientError, type TigerChatError } from "../errors.js";
import { makeKey } from "../keys.js";
import type { Committed, Params } from "../protocol.js";
import { type Item, Lane, type LaneContext } from "./lane.js";
import type { OutboxEntry, OutboxStore, WriteMethod } from "./store.js";

export type OutboxChange =
  /** The entry is in the store: it was just added, or was found there at the start. */
  | { type: "queued"; entry: OutboxEntry }
  | { type: "sent"; entry: OutboxEntry; result: Committed }
  | { type: "failed"; entry: OutboxEntry; error: TigerChatError };

export interface OutboxOptions {
  store: OutboxStore;
  limit: number;
  pipeline: number;
  onChange(change: OutboxChange): void;
}

export class Outbox {
  readonly #connection: Connection;
  readonly #options: OutboxOptions;
  readonly #context: LaneContext;
  readonly #items = new Set<Item>();
  readonly #lanes = new Map<string, Lane>();
  readonly #loaded: Promise<void>;
  /** The store's unfinished operations, which `close` waits for. */
  readonly #writes = new Set<Promise<unknown>>();
  /** Entries that were accepted, and wait for the store to load. */
  #early = 0;
  #user?: string;
  #onEmpty: (() => void)[] = [];

  constructor(connection: Connection, calls: Calls, options: OutboxOptions) {
    this.#connection = connection;
    this.#options = options;
    this.#context = {
      connection, calls, pipeline: options.pipeline,
      swapKey: ({ id, key }) => this.#write((store) => store.swapKey(id, key, makeKey(connection.now()))),
      finish: (item, outcome) => this.#finish(item, outcome),
    };
    this.#loaded = this.#write((store) => store.load()).then((entries) => {
      if (connection.state.status === "closed") return;
      for (const entry of entries) this.#onStored(this.#enqueue(entry));
    });
    this.#loaded.catch((error: TigerChatError) => connection.close(error));
    connection.on("state", (state) => {
      if (state.status === "connected") this.#onConnected(state.user);
      if (state.status === "closed") this.#onClosed();
    });
  }

  get entries(): OutboxEntry[] {
    return [...this.#items].filter((item) => item.stored).map((item) => item.entry);
  }

  async add<M extends WriteMethod>(method: M, params: Params<M>, onQueued?: (entry: OutboxEntry) => void): Promise<Committed> {
    if (typeof params.room !== "string") throw new ClientError("invalid_argument", "room must be a string");
    const { limit } = this.#options;
    if (this.#items.size + this.#early >= limit) throw new ClientError("queue_full", `the outbox is full with ${limit} entries`);
    checkConditions(method, params);
    const copy = snapshot(params);
    const epoch = this.#connection.epochs.get(params.room);
    this.#early++;
    try {
      // What an earlier run has left goes first.
      await this.#loaded;
    } finally {
      this.#early--;
    }
    if (this.#connection.state.status === "closed") throw this.#closedError();
    const key = this.#connection.link && makeKey(this.#connection.now());
    const entry = { id: key ?? makeKey(Date.now()), key, user: this.#user, epoch, method, params: copy } as OutboxEntry;
    return new Promise((resolve, reject) => {
      const item = this.#enqueue(entry);
      item.settle = (outcome) => (outcome instanceof Error ? reject(outcome) : resolve(outcome));
      this.#write((store) => store.add(entry)).then(
        () => this.#onStored(item, onQueued),
        (error: TigerChatError) => this.#release(item, error),
      );
    });
  }

  /** Resolves when no entry is left. */
  async flush(): Promise<void> {
    await this.#loaded;
    if (this.#items.size + this.#early > 0) await new Promise<void>((resolve) => this.#onEmpty.push(resolve));
    if (this.#connection.state.status === "closed") throw this.#closedError();
  }

  async closeStore(): Promise<void> {
    await Promise.allSettled(this.#writes);
    await this.#options.store.close?.();
  }

  async #write<T>(operation: (store: OutboxStore) => Promise<T>): Promise<T> {
    let write;
    try {
      this.#writes.add((write = operation(this.#options.store)));
      return await write;
    } catch (cause) {
      throw new ClientError("store_failed", "the outbox's store failed", cause);
    } finally {
      if (write) this.#writes.delete(write);
    }
  }

  #enqueue(entry: OutboxEntry): Item {
    const { room } = entry.params;
    const item: Item = { entry, stored: false, rekeys: 0 };
    const lane = this.#lanes.get(room) ?? new Lane(this.#context);
    this.#lanes.set(room, lane);
    this.#items.add(item);
    lane.items.add(item);
    return item;
  }

  #onStored(item: Item, onQueued?: (entry: OutboxEntry) => void): void {
    if (this.#isForeign(item)) return this.#release(item);
    item.stored = true;
    if (onQueued) guarded(() => onQueued(item.entry));
    this.#options.onChange({ type: "queued", entry: item.entry });
    this.#lanes.get(item.entry.params.room)?.pump();
  }

  #isForeign({ entry }: Item): boolean {
    return entry.user !== undefined && this.#user !== undefined && entry.user !== this.#user;
  }

  #onConnected(user: string): void {
    this.#user = user;
    // The lanes must not send before all entries of other users are gone.
    for (const item of this.#items) item.stored &&= !this.#isForeign(item);
    for (const item of this.#items) if (this.#isForeign(item)) this.#release(item);
    for (const lane of this.#lanes.values()) lane.pump();
  }

  #finish(item: Item, outcome: Committed | TigerChatError): void {
    if (!this.#items.has(item)) return;
    const { entry } = item;
    // If this fails, the next run sends the entry again, and its key makes that harmless.
    this.#write((store) => store.remove(entry.id)).catch(() => {});
    this.#release(item, outcome);
    this.#options.onChange(outcome instanceof Error ? { type: "failed", entry, error: outcome } : { type: "sent", entry, result: outcome });
  }

  /** Takes the item out of memory, but not out of the store. */
  #release(item: Item, outcome?: Committed | TigerChatError): void {
    const { room } = item.entry.params;
    const lane = this.#lanes.get(room);
    this.#items.delete(item);
    lane?.items.delete(item);
    if (lane?.items.size === 0) {
      lane.stop();
      this.#lanes.delete(room);
    }
    if (outcome) item.settle?.(outcome);
    lane?.pump();
    if (this.#items.size + this.#early === 0) for (const resolve of this.#onEmpty.splice(0)) resolve();
  }

  #onClosed(): void {
    const error = this.#closedError();
    for (const item of this.#items) this.#release(item, error);
    for (const resolve of this.#onEmpty.splice(0)) resolve();
  }

  /** Never the server's error itself, which would suggest that the entry was refused. */
  #closedError(): ClientError {
    const { state } = this.#connection;
    return new ClientError("closed", "the client is closed", "error" in state ? state.error : undefined);
  }
}
