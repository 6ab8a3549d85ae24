// A client's use of its store: typed errors, records as JSON, an orderly close, and the logout.
import { Emitter } from "./emitter.js";
import { ClientError } from "./errors.js";
import type { OutboxEntry, OutboxStore } from "./outbox/store.js";
import { isForeign, type Owner } from "./owner.js";

/** This record exists only for a moment. Writing it notifies the other tabs. */
export const LOGOUT_KEY = "logout";

export interface StoredRecord {
  key: string;
  /** Each record names its owner. The value is absent if another tab has removed the record. */
  value?: Owner;
}

interface Contents {
  entries: OutboxEntry[];
  records: Required<StoredRecord>[];
}

/** It emits `loaded` for each record that it finds at the start, and `shared` for each write of another tab. */
export class Storage extends Emitter<{ loaded: Required<StoredRecord>; shared: StoredRecord }> {
  readonly store: OutboxStore;
  /** The store's unfinished operations, which `close` waits for. */
  readonly #operations = new Set<Promise<unknown>>();
  #stopWatching?: () => void;

  constructor(store: OutboxStore) {
    super();
    this.store = store;
  }

  open(): Promise<OutboxEntry[]> {
    return this.run(async (store) => {
      this.#stopWatching = store.clientRecords?.watch?.((key, json) => this.emit("shared", { key, value: json === undefined ? json : (JSON.parse(json) as Owner) }));
      const { entries, records } = await read(store);
      for (const record of records) this.emit("loaded", record);
      return entries;
    });
  }

  async run<T>(operation: (store: OutboxStore) => Promise<T>): Promise<T> {
    let running;
    try {
      this.#operations.add((running = operation(this.store)));
      return await running;
    } catch (cause) {
      throw new ClientError("store_failed", "the outbox's store failed", cause);
    } finally {
      if (running) this.#operations.delete(running);
    }
  }

  /** Without a value, removes the record. */
  put(key: string, value?: Owner): Promise<void> {
    return this.run(async (store) => store.clientRecords?.put(key, value && JSON.stringify(value)));
  }

  async close(): Promise<void> {
    this.#stopWatching?.();
    await Promise.allSettled(this.#operations);
    await this.store.close?.();
  }

  /** Opens the closed store once more, and removes all that belongs to this owner. */
  async clear(owner: Owner, notifiesTabs: boolean): Promise<void> {
    try {
      const contents = await this.run(read);
      const entries = contents.entries.filter((entry) => !isForeign(entry, owner));
      const records = contents.records.filter(({ value }) => !isForeign(value, owner));
      const found = soleOwner([owner, ...entries, ...records.map(({ value }) => value)]);

      if (notifiesTabs) await Promise.all([this.put(LOGOUT_KEY, found), this.put(LOGOUT_KEY)]);
      await Promise.all(entries.map(({ id }) => this.run((store) => store.remove(id))));
      await Promise.all(records.map(({ key }) => this.put(key)));
    } finally {
      await this.run(() => this.close());
    }
  }
}

async function read(store: OutboxStore): Promise<Contents> {
  const entries = await store.load();
  const stored = Object.entries((await store.clientRecords?.load()) ?? {});
  return { entries, records: stored.map(([key, json]) => ({ key, value: JSON.parse(json) as Owner })) };
}

/** A client that has never connected may match several owners, and must not guess whose messages to remove. */
function soleOwner(owners: Owner[]): Owner {
  return owners.reduce((known, next) => {
    if (isForeign(known, next)) throw new ClientError("invalid_argument", "the store has several owners: give the client the options user and tenant");
    return { user: known.user ?? next.user, tenant: known.tenant ?? next.tenant };
  }, {});
}
