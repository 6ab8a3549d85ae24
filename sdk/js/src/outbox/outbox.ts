// Messages, edits, reactions, erasures and read markers from their creation until their outcome is known.
import { type Calls, snapshot } from "../calls.js";
import { checkConditions } from "../conditions.js";
import type { Connection } from "../connection.js";
import { guarded } from "../emitter.js";
import { ClientError, type TigerChatError } from "../errors.js";
import { makeKey } from "../keys.js";
import type { Committed, Params, Result } from "../protocol.js";
import { type Item, Lane, type LaneContext } from "./lane.js";
import type { OutboxEntry, OutboxStore, WriteMethod } from "./store.js";

export type OutboxChange =
  /** The entry is in the store: it was just added, or was found there at the start. */
  | { type: "queued"; entry: OutboxEntry }
  | { type: "sent"; entry: OutboxEntry; result: Committed }
  | { type: "failed"; entry: OutboxEntry; error: TigerChatError };

export interface OutboxWait {
  entry: OutboxEntry;
  error: TigerChatError;
  /** The time until the next attempt. */
  delayMs: number;
}

interface AddOptions extends Pick<Item, "toHeadOn"> {
  onQueued?: (entry: OutboxEntry) => void;
}

/** Read markers have their own lane, so that they and messages never wait for each other. */
function laneOf({ method, params }: OutboxEntry): string {
  return `${method === "read" ? "read" : "write"} ${params.room}`;
}

export interface OutboxOptions {
  store: OutboxStore;
  limit: number;
  pipeline: number;
  onChange(change: OutboxChange): void;
  onWait(wait: OutboxWait): void;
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
  #reloads = 0;
  #user?: string;
  #onEmpty: (() => void)[] = [];

  constructor(connection: Connection, calls: Calls, options: OutboxOptions) {
    this.#connection = connection;
    this.#options = options;
    this.#context = {
      connection, calls, pipeline: options.pipeline,
      swapKey: ({ id, key }) => this.#write((store) => store.swapKey(id, key, makeKey(connection.now()))),
      isHeld: () => this.#reloads > 0,
      onWait: ({ entry }, error, delayMs) => entry.method === "read" || options.onWait({ entry, error, delayMs }),
      finish: (item, outcome) => this.#finish(item, outcome),
    };
    this.#loaded = this.#write((store) => store.load()).then((entries) => {
      if (connection.state.status === "closed") return;
      for (const entry of entries) this.#adopt(entry);
    });
    this.#loaded.catch((error: TigerChatError) => connection.close(error));
    connection.on("state", (state) => {
      if (state.status === "connected") this.#onConnected(state.user);
      if (state.status === "closed") this.#onClosed();
    });
  }

  get entries(): OutboxEntry[] {
    return [...this.#items].filter((item) => item.stored && item.entry.method !== "read").map((item) => item.entry);
  }

  async add<M extends WriteMethod>(method: M, params: Params<M>, { onQueued, toHeadOn }: AddOptions = {}): Promise<Result<M>> {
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
    const key = method === "read" ? undefined : this.#connection.link && makeKey(this.#connection.now());
    const entry = { id: key ?? makeKey(Date.now()), key, user: this.#user, epoch, method, params: copy } as OutboxEntry;
    return new Promise((resolve, reject) => {
      const item = this.#enqueue(entry);
      item.toHeadOn = toHeadOn;
      item.settle = (outcome) => (outcome instanceof Error ? reject(outcome) : resolve(outcome));
      this.#write((store) => store.add(entry)).then(
        () => this.#onStored(item, onQueued),
        (error: TigerChatError) => this.#release(item, error),
      );
    });
  }

  async cancel(id: string): Promise<boolean> {
    const item = [...this.#items].find(({ entry }) => entry.id === id);
    if (!item?.stored || item.attempts > 0 || item.cancelling) return false;
    item.cancelling = true;
    try {
      if (!(await this.#write((store) => store.withdraw?.(id) ?? store.remove(id).then(() => true)))) return false;
      this.#report(item, new ClientError("cancelled", "the entry was cancelled"));
      return true;
    } finally {
      item.cancelling = false;
      this.#lanes.get(laneOf(item.entry))?.pump();
    }
  }

  /** Resolves when no entry is left. */
  async flush(): Promise<void> {
    await this.#loaded;
    if (this.#options.store.reload) await this.#reload(false);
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

  /** Takes over what other clients have left in a shared store. `reorder` requires that nothing is in flight. */
  async #reload(reorder: boolean): Promise<void> {
    const ids = (): Set<string> => new Set([...this.#items].map(({ entry }) => entry.id));
    const isClosed = (): boolean => this.#connection.state.status === "closed";
    this.#reloads++;
    try {
      await this.#loaded;
      if (isClosed()) return;
      const before = ids();
      const entries = await this.#write((store) => store.reload!(before));
      if (isClosed()) return;
      const now = ids();
      for (const entry of entries) if (!before.has(entry.id) && !now.has(entry.id)) this.#adopt(entry);
      if (!reorder) return;
      const ranks = new Map(entries.map(({ id }, index) => [id, index]));
      const rank = ({ entry }: Item): number => ranks.get(entry.id) ?? (before.has(entry.id) ? -1 : entries.length);
      for (const { items } of this.#lanes.values()) {
        for (const item of [...items].sort((a, b) => rank(a) - rank(b))) if (items.delete(item)) items.add(item);
      }
    } finally {
      this.#reloads--;
      for (const lane of this.#lanes.values()) lane.pump();
    }
  }

  /** An entry of another run or tab may have been sent if it has a key. */
  #adopt(entry: OutboxEntry): void {
    this.#onStored(this.#enqueue(entry, entry.key === undefined ? 0 : 1));
  }

  /** Replaces the unsent markers that this one includes, so that reading offline does not fill the outbox. */
  #mergeMarkers(item: Item): void {
    const marker = ({ entry }: Item): [number, string] => [Number((entry.params as Params<"read">).seq), String(entry.params.epoch ?? entry.epoch)];
    const [seq, epoch] = marker(item);
    for (const old of this.#lanes.get(laneOf(item.entry))?.items ?? []) {
      if (old === item) return;
      const [oldSeq, oldEpoch] = marker(old);
      if (!(old.attempts === 0 && oldSeq <= seq && oldEpoch === epoch)) continue;
      const { settle } = item;
      item.settle = (outcome) => {
        queueMicrotask(() => old.settle?.(outcome));
        settle?.(outcome);
      };
      this.#remove(old);
      this.#release(old);
    }
  }

  #enqueue(entry: OutboxEntry, attempts = 0): Item {
    const item: Item = { entry, stored: false, rekeys: 0, attempts };
    const lane = this.#lanes.get(laneOf(entry)) ?? new Lane(this.#context);
    this.#lanes.set(laneOf(entry), lane);
    this.#items.add(item);
    lane.items.add(item);
    return item;
  }

  #onStored(item: Item, onQueued?: (entry: OutboxEntry) => void): void {
    if (this.#isForeign(item)) return this.#release(item);
    item.stored = true;
    if (onQueued) guarded(() => onQueued(item.entry));
    if (item.entry.method !== "read") this.#options.onChange({ type: "queued", entry: item.entry });
    else if (!this.#connection.link) this.#mergeMarkers(item);
    this.#lanes.get(laneOf(item.entry))?.pump();
  }

  #isForeign({ entry }: Item): boolean {
    return entry.user !== undefined && this.#user !== undefined && entry.user !== this.#user;
  }

  #onConnected(user: string): void {
    this.#user = user;
    // After a failure, the other tabs' entries stay in the store for the next connection.
    if (this.#options.store.reload) this.#reload(true).catch(() => {});
    // The lanes must not send before all entries of other users are gone.
    for (const item of this.#items) item.stored &&= !this.#isForeign(item);
    for (const item of this.#items) if (this.#isForeign(item)) this.#release(item);
    for (const lane of this.#lanes.values()) lane.pump();
  }

  #finish(item: Item, outcome: Committed | TigerChatError): void {
    if (!this.#items.has(item)) return;
    this.#remove(item);
    this.#report(item, outcome);
  }

  #remove({ entry }: Item): void {
    // If this fails, the next run sends the entry again, and its key makes that harmless.
    this.#write((store) => store.remove(entry.id)).catch(() => {});
  }

  #report(item: Item, outcome: Committed | TigerChatError): void {
    const { entry } = item;
    this.#release(item, outcome);
    if (entry.method === "read") return;
    this.#options.onChange(outcome instanceof Error ? { type: "failed", entry, error: outcome } : { type: "sent", entry, result: outcome });
  }

  /** Takes the item out of memory, but not out of the store. */
  #release(item: Item, outcome?: Committed | TigerChatError): void {
    const lane = this.#lanes.get(laneOf(item.entry));
    this.#items.delete(item);
    lane?.items.delete(item);
    if (lane?.items.size === 0) {
      lane.stop();
      this.#lanes.delete(laneOf(item.entry));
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
