// Messages, edits, reactions, erasures and read markers from their creation until their outcome is known.
import { type Calls, snapshot } from "../calls.js";
import { checkConditions } from "../conditions.js";
import type { Connection } from "../connection.js";
import { guarded } from "../emitter.js";
import { ClientError, type TigerChatError } from "../errors.js";
import { makeKey } from "../keys.js";
import { isForeign } from "../owner.js";
import type { Committed, Params, Result, U64 } from "../protocol.js";
import type { Storage } from "../storage.js";
import { Failures, isCancellation } from "./failures.js";
import { type Item, Lane, type LaneContext } from "./lane.js";
import type { OutboxEntry, WriteMethod } from "./store.js";
import { OtherTabs, TAB_NOTICE_KEY, type TabNotice } from "./tabs.js";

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

interface AddOptions extends Pick<Item, "toHeadOn" | "awaited">, Pick<OutboxEntry, "cluster"> {
  onQueued?: (entry: OutboxEntry) => void;
  /** The failed entry that the new one retries. */
  failed?: OutboxEntry;
}

/** Whether the command names an entry of its room. In another room of that name, it would name another entry. */
function namesEntry(params: object): boolean {
  const { seq, parent } = params as { seq?: unknown; parent?: unknown };
  return Number(seq ?? parent) > 0;
}

/** Read markers have their own lane, so that they and messages never wait for each other. */
function laneOf({ method, params }: OutboxEntry): string {
  return `${method === "read" ? "read" : "write"} ${params.room}`;
}

function cancelledError(): ClientError {
  return new ClientError("cancelled", "the entry was cancelled");
}

export interface OutboxOptions {
  storage: Storage;
  limit: number;
  pipeline: number;
  onChange(change: OutboxChange): void;
  onWait(wait: OutboxWait): void;
  onFailures(): void;
  onLoaded(): void;
  /** The room's stored view, which the user acts on before the first connection. */
  storedView(room: string): Pick<OutboxEntry, "epoch" | "cluster"> | undefined;
}

export class Outbox {
  readonly failures: Failures;
  readonly #storage: Storage;
  readonly #connection: Connection;
  readonly #options: OutboxOptions;
  readonly #context: LaneContext;
  readonly #items = new Set<Item>();
  readonly #lanes = new Map<string, Lane>();
  readonly #tabs: OtherTabs;
  readonly #loaded: Promise<void>;
  /** The ids of the failed entries whose retries are being stored. */
  readonly #retrying = new Set<string>();
  /** Entries that were accepted, and wait for the store to load. */
  #early = 0;
  #reloads = 0;
  #onEmpty: (() => void)[] = [];

  constructor(connection: Connection, calls: Calls, options: OutboxOptions) {
    this.#connection = connection;
    this.#options = options;
    this.#storage = options.storage;
    this.failures = new Failures(options.storage, connection, () => options.onFailures());
    this.#tabs = new OtherTabs(connection, () => connection.link && void this.#reload(false).catch(() => {}));
    options.storage.on("shared", ({ key, value }) => (key === TAB_NOTICE_KEY ? this.#onNotice(value as TabNotice) : this.#adoptFailures()));
    this.#context = {
      connection, calls, pipeline: options.pipeline,
      swapKey: ({ id, key }) => this.#storage.run((store) => store.swapKey(id, key, makeKey(connection.now()))),
      isHeld: () => this.#reloads > 0,
      onWait: ({ entry }, error, delayMs) => {
        this.#announce({ type: "waiting", entry, delayMs });
        if (entry.method !== "read") options.onWait({ entry, error, delayMs });
      },
      finish: (item, outcome) => this.#finish(item, outcome),
    };
    this.#loaded = this.#storage.open().then((entries) => {
      if (connection.state.status === "closed") return;
      this.failures.update();
      for (const entry of entries) this.#adopt(entry);
      options.onLoaded();
    });
    this.#loaded.catch((error: TigerChatError) => connection.close(error));
    connection.on("state", (state) => {
      if (state.status === "connected") this.#onConnected();
      if (state.status === "closed") this.#onClosed();
    });
  }

  get entries(): OutboxEntry[] {
    const own = [...this.#items].filter((item) => item.stored && item.entry.method !== "read").map((item) => item.entry);
    return [...own, ...this.#tabs.entries].filter(({ id }) => !this.failures.has(id));
  }

  async add<M extends WriteMethod>(method: M, params: Params<M>, { onQueued, toHeadOn, awaited = true, failed, cluster }: AddOptions = {}): Promise<Result<M>> {
    if (typeof params.room !== "string") throw new ClientError("invalid_argument", "room must be a string");
    const { limit } = this.#options;
    // Failures without a promise are never dropped, so the limit bounds them.
    const kept = awaited || failed ? 0 : this.failures.list.filter((failure) => !failure.awaited).length;
    if (this.#items.size + this.#early + kept >= limit) throw new ClientError("queue_full", `the outbox is full with ${limit} entries`);
    checkConditions(method, params);
    const copy = snapshot(params);
    const epoch = this.#epochFor(params, failed);
    cluster ??= this.#clusterFor(params, failed);
    this.#early++;
    try {
      // What an earlier run has left goes first.
      await this.#loaded;
    } finally {
      this.#early--;
    }
    if (this.#connection.state.status === "closed") throw this.#closedError();
    const key = method === "read" ? undefined : this.#connection.link && makeKey(this.#connection.now());
    const { user, tenant } = this.#connection;
    const entry = { id: key ?? makeKey(Date.now()), key, user, tenant: tenant ?? failed?.tenant, epoch, ...(cluster && { cluster }), replaces: failed?.id, method, params: copy } as OutboxEntry;
    return new Promise((resolve, reject) => {
      const item = this.#enqueue(entry);
      item.toHeadOn = toHeadOn;
      item.awaited = awaited;
      item.settle = (outcome) => (outcome instanceof Error ? reject(outcome) : resolve(outcome));
      this.#storage.run<boolean | void>((store) => (failed && store.addRetry?.(entry)) ?? store.add(entry)).then(
        (isAdded) => {
          if (failed && isAdded === false) return this.#release(item, cancelledError());
          this.#announce({ type: "queued", entry });
          this.#onStored(item, onQueued);
        },
        (error: TigerChatError) => this.#release(item, error),
      );
    });
  }

  /** Adds an entry whose outcome nobody awaits, and resolves with its id when it is in the store. */
  queue<M extends WriteMethod>(method: M, params: Params<M>, failed?: OutboxEntry): Promise<string> {
    return new Promise((resolve, reject) => void this.add(method, params, { awaited: false, failed, onQueued: ({ id }) => resolve(id) }).catch(reject));
  }

  async retry(id: string): Promise<string | undefined> {
    const entry = this.failures.find(id)?.entry;
    if (!entry || this.#retrying.has(id)) return undefined;

    const { method, params } = entry;
    this.#retrying.add(id);
    try {
      return await this.queue(method, { ...params, expect_seq: undefined, epoch: namesEntry(params) ? params.epoch : undefined }, entry);
    } catch (error) {
      if (!isCancellation(error as TigerChatError)) throw error;
      // Another tab has retried it first.
      this.failures.forget(id);
      return undefined;
    } finally {
      this.#retrying.delete(id);
    }
  }

  async cancel(id: string): Promise<boolean> {
    if (this.#connection.state.status === "closed" || this.#retrying.has(id)) return false;
    if (this.failures.find(id)) return this.failures.remove(id).then(() => true);

    // With a key, the other tab may have sent it.
    if (this.#tabs.entries.some((entry) => entry.id === id && entry.key === undefined)) await this.#reload(false);

    const item = this.#find(id);
    if (!item?.stored || item.attempts > 0 || item.cancelling || item.failure) return false;
    item.cancelling = true;
    try {
      if (!(await this.#storage.run((store) => store.withdraw?.(id) ?? store.remove(id).then(() => true)))) return false;
      this.#announce({ type: "cancelled", entry: item.entry });
      this.#report(item, cancelledError());
      return true;
    } finally {
      item.cancelling = false;
      this.#lanes.get(laneOf(item.entry))?.pump();
    }
  }

  /** Resolves when no entry is left. */
  async flush(): Promise<void> {
    await this.#loaded;
    if (this.#storage.store.reload) await this.#reload(false);
    if (this.#items.size + this.#early > 0) await new Promise<void>((resolve) => this.#onEmpty.push(resolve));
    if (this.#connection.state.status === "closed") throw this.#closedError();
  }

  #epochFor(params: { room: string }, failed?: OutboxEntry): U64 | undefined {
    const { epochs, login } = this.#connection;
    if (!namesEntry(params)) return epochs.get(params.room);
    return failed?.epoch ?? (login ? epochs.get(params.room) : this.#options.storedView(params.room)?.epoch);
  }

  #clusterFor(params: { room: string }, failed?: OutboxEntry): string | undefined {
    if (!namesEntry(params)) return undefined;
    return failed?.cluster ?? this.#connection.seenCluster ?? this.#options.storedView(params.room)?.cluster;
  }

  #find(id: string): Item | undefined {
    return [...this.#items].find(({ entry }) => entry.id === id);
  }

  #announce(notice: TabNotice): void {
    if (notice.entry.method !== "read") guarded(() => this.#storage.store.clientRecords?.announce?.(TAB_NOTICE_KEY, JSON.stringify(notice)));
  }

  #onNotice(notice: TabNotice): void {
    const { entry } = notice;
    if (isForeign(entry, this.#connection)) return;

    if (notice.type === "waiting") {
      this.#tabs.expectProgress(entry.params.room, notice.delayMs);
    } else if (notice.type === "sent") {
      this.#adoptOutcome(entry.id, notice.result);
      this.#tabs.expectProgress(entry.params.room);
    } else if (notice.type === "cancelled") {
      this.#adoptOutcome(entry.id, cancelledError());
    } else if (!this.#find(entry.id)) {
      this.#tabs.add(entry);
      this.#options.onChange({ type: "queued", entry });
    }
  }

  #adoptFailures(): void {
    for (const { entry, error } of this.failures.list) this.#adoptOutcome(entry.id, error);
  }

  /** Ends an entry that another tab has ended. An attempt in flight gets its own answer. */
  #adoptOutcome(id: string, outcome: Committed | TigerChatError): void {
    const shown = this.#tabs.remove(id);
    if (shown) return this.#emitOutcome(shown, outcome);

    const item = this.#find(id);
    if (item && (!this.#connection.link || item.attempts === 0)) this.#report(item, outcome);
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
      const shown = this.#tabs.entries;
      const entries = await this.#storage.run((store) => store.reload!(before));
      if (isClosed()) return;
      const now = ids();
      for (const entry of entries) if (!before.has(entry.id) && !now.has(entry.id)) this.#adopt(entry);
      // These have left the store without a notice. A commit is announced before the removal, so they were cancelled.
      for (const entry of shown) if (this.#tabs.remove(entry.id)) this.#emitOutcome(entry, cancelledError());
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
  #adopt(stored: OutboxEntry): void {
    // A timeline that shows the entry must see the key that it gets.
    const entry = Object.assign(this.#tabs.remove(stored.id) ?? stored, stored);
    if (this.failures.has(entry.id)) return;
    this.#onStored(this.#enqueue(entry, entry.key === undefined ? 0 : 1));
  }

  /** Replaces the unsent markers that this one includes, so that reading offline does not fill the outbox. */
  #mergeMarkers(item: Item): void {
    const marker = ({ entry }: Item): { seq: number; scope: string } => {
      const { seq, thread, epoch } = entry.params as Params<"read">;
      return { seq: Number(seq), scope: `${epoch ?? entry.epoch} ${entry.cluster} ${thread}` };
    };
    const { seq, scope } = marker(item);
    for (const old of this.#lanes.get(laneOf(item.entry))?.items ?? []) {
      if (old === item) return;
      const older = marker(old);
      if (!(old.attempts === 0 && older.seq <= seq && older.scope === scope)) continue;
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
    this.#claim(item);
    if (item.entry.replaces && this.#items.has(item)) this.failures.forget(item.entry.replaces);
    if (onQueued) guarded(() => onQueued(item.entry));
    if (item.entry.method !== "read") this.#options.onChange({ type: "queued", entry: item.entry });
    else if (!this.#connection.link) this.#mergeMarkers(item);
    this.#lanes.get(laneOf(item.entry))?.pump();
  }

  #isForeign({ entry }: Item): boolean {
    return isForeign(entry, this.#connection);
  }

  /** Stores the owner of an entry from before the first connection, so that no later user of the store sends it. */
  #claim({ entry, stored }: Item): void {
    const { login, user, tenant = entry.tenant } = this.#connection;
    // Without a stored view, the first connection has the earliest history that the client knows of.
    if (login && namesEntry(entry.params)) entry.cluster ??= this.#connection.seenCluster;
    if (!login || !stored || (entry.user === user && entry.tenant === tenant)) return;

    Object.assign(entry, { user, tenant });
    // A full disk must not stop the chat. The user's next run claims the entry again.
    this.#storage.run(async (store) => store.claimEntry?.(entry.id, { user, tenant })).catch(() => {});
  }

  #onConnected(): void {
    // After a failure, the other tabs' entries stay in the store for the next connection.
    if (this.#storage.store.reload) this.#reload(true).catch(() => {});
    // The lanes must not send before all entries of other users are gone.
    for (const item of this.#items) item.stored &&= !this.#isForeign(item);
    for (const item of this.#items) if (this.#isForeign(item)) this.#release(item);
    for (const item of this.#items) this.#claim(item);
    this.failures.update();
    for (const lane of this.#lanes.values()) lane.pump();
  }

  #finish(item: Item, outcome: Committed | TigerChatError): void {
    if (!this.#items.has(item)) return;
    if (outcome instanceof Error && item.entry.method !== "read") return void this.#fail(item, outcome);

    if (!(outcome instanceof Error)) this.#announce({ type: "sent", entry: item.entry, result: outcome });
    // Another tab's attempt may have been refused.
    this.failures.forget(item.entry.id);
    this.#remove(item);
    this.#report(item, outcome);
  }

  /** The item stays pending, outside its lane, until its failure is in the store. */
  async #fail(item: Item, error: TigerChatError): Promise<void> {
    item.failure = error;
    this.#leaveLane(item)?.pump();
    await this.failures.add(item.entry, error, item.awaited ?? false, () => {
      // The listeners of failures must not find the entry among the pending ones.
      item.stored = false;
      return this.#items.has(item);
    });
    if (this.#items.has(item)) this.#report(item, error);
  }

  #remove({ entry }: Item): void {
    // If this fails, the next run sends the entry again, and its key makes that harmless.
    this.#storage.run((store) => store.remove(entry.id)).catch(() => {});
  }

  #report(item: Item, outcome: Committed | TigerChatError): void {
    this.#release(item, outcome);
    this.#emitOutcome(item.entry, outcome);
  }

  #emitOutcome(entry: OutboxEntry, outcome: Committed | TigerChatError): void {
    if (entry.method === "read") return;
    this.#options.onChange(outcome instanceof Error ? { type: "failed", entry, error: outcome } : { type: "sent", entry, result: outcome });
  }

  /** Takes the item out of memory, but not out of the store. */
  #release(item: Item, outcome?: Committed | TigerChatError): void {
    const lane = this.#leaveLane(item);
    this.#items.delete(item);
    if (outcome) item.settle?.(outcome);
    lane?.pump();
    if (this.#items.size + this.#early === 0) for (const resolve of this.#onEmpty.splice(0)) resolve();
  }

  #leaveLane(item: Item): Lane | undefined {
    const lane = this.#lanes.get(laneOf(item.entry));
    lane?.items.delete(item);
    if (lane?.items.size === 0) {
      lane.stop();
      this.#lanes.delete(laneOf(item.entry));
    }
    return lane;
  }

  #onClosed(): void {
    const error = this.#closedError();
    this.#tabs.clear();
    for (const item of this.#items) this.#release(item, item.failure ?? error);
    for (const resolve of this.#onEmpty.splice(0)) resolve();
  }

  /** Never the server's error itself, which would suggest that the entry was refused. */
  #closedError(): ClientError {
    const { state } = this.#connection;
    return new ClientError("closed", "the client is closed", "error" in state ? state.error : undefined);
  }
}
