import { isForeign } from "../owner.js";
import type { OutboxEntry, OutboxStore, RecordStore } from "./store.js";

/** The number of removed entries whose keys are kept for tabs that still hold them. */
const DONE_MAX = 10_000;

type Done = Pick<OutboxEntry, "id" | "key">;
/** With `copied`, a second client has read the entry, and can send it as soon as it has a key. */
type Stored = OutboxEntry & { copied?: true };

/**
 * A client's store in IndexedDB. Use one `name` for each user.
 *
 * Tabs may share it. A tab sends all that it finds when it connects, also what another tab is sending. That is safe, because a
 * transaction decides each entry's key, and the server commits a key once. No tab holds a lock, so a frozen one blocks nothing.
 */
export function browserStore(name: string): OutboxStore {
  let database: Promise<IDBDatabase> | undefined;

  const open = (): Promise<IDBDatabase> =>
    new Promise((resolve, reject) => {
      const request = indexedDB.open(`tigerchat-outbox:${name}`);
      request.onupgradeneeded = () => {
        for (const table of ["pending", "done"]) request.result.createObjectStore(table, { autoIncrement: true }).createIndex("id", "id");
      };
      request.onsuccess = () => {
        // The browser may close it, for example when the user clears the site's data.
        request.result.onclose = () => (database = undefined);
        // An open connection would block a deletion, and every later opening behind it.
        request.result.onversionchange = () => {
          request.result.close();
          database = undefined;
        };
        resolve(request.result);
      };
      request.onerror = () => reject(request.error ?? new Error("IndexedDB failed"));
    });

  /** Runs `work` in a transaction, and resolves with what it has passed to `give` once that has committed. */
  async function transact<T>(work: (pending: IDBObjectStore, done: IDBObjectStore, give: (value: T) => void) => void): Promise<T> {
    database ??= open().catch((error: unknown) => {
      database = undefined;
      throw error;
    });
    const transaction = (await database).transaction(["pending", "done"], "readwrite", { durability: "strict" });
    return new Promise((resolve, reject) => {
      let result: T;
      transaction.oncomplete = () => resolve(result);
      transaction.onabort = () => reject(transaction.error ?? new Error("IndexedDB failed"));
      work(transaction.objectStore("pending"), transaction.objectStore("done"), (value) => (result = value));
    });
  }

  const reload = (known?: ReadonlySet<string>): Promise<OutboxEntry[]> =>
    transact((pending, _done, give) => {
      const entries: OutboxEntry[] = [];
      then(pending.openCursor(), (cursor) => {
        if (!cursor) return give(entries);
        const { copied, ...entry } = cursor.value as Stored;
        if (!copied && !known?.has(entry.id)) cursor.update({ ...entry, copied: true });
        entries.push(entry);
        cursor.continue();
      });
    });

  return {
    clientRecords: browserRecords(name, transact),

    load: () => reload(),

    reload,

    withdraw: (id) =>
      transact((pending, _done, give) => {
        then(pending.index("id").openCursor(id), (cursor) => {
          const entry = cursor?.value as Stored | undefined;
          if (!entry || (entry.copied && entry.key !== undefined)) return give(false);
          cursor!.delete();
          give(true);
        });
      }),

    add: (entry) => transact((pending) => pending.add(entry)),

    addRetry: (entry) =>
      transact((pending, done, give) => {
        const mark: Done = { id: `retried/${entry.replaces}` };
        then(done.index("id").count(mark.id), (count) => {
          if (count > 0) return give(false);
          done.add(mark);
          pending.add(entry);
          give(true);
        });
      }),

    claimEntry: (id, owner) =>
      transact((pending) => {
        then(pending.index("id").openCursor(id), (cursor) => {
          if (cursor && !isForeign(cursor.value as Stored, owner)) cursor.update({ ...(cursor.value as Stored), ...owner });
        });
      }),

    swapKey: (id, expected, key) =>
      transact((pending, done, give) => {
        then(pending.index("id").openCursor(id), (cursor) => {
          if (!cursor) return then(done.index("id").get(id) as IDBRequest<Done | undefined>, (last) => give(last?.key));
          const entry = cursor.value as OutboxEntry;
          if (entry.key !== expected) return give(entry.key);
          cursor.update({ ...entry, key });
          give(key);
        });
      }),

    remove: (id) =>
      transact((pending, done) => {
        then(pending.index("id").openCursor(id), (cursor) => {
          if (!cursor) return;
          const last: Done = { id, key: (cursor.value as OutboxEntry).key };
          cursor.delete();
          then(done.add(last), (count) => done.delete(IDBKeyRange.upperBound(Number(count) - DONE_MAX)));
        });
      }),

    close: async () => {
      const closing = database;
      database = undefined;
      (await closing)?.close();
    },
  };
}

type Transact = <T>(work: (pending: IDBObjectStore, done: IDBObjectStore, give: (value: T) => void) => void) => Promise<T>;

/** The records are the rows of `done` whose keys are strings. A table of their own would need an upgrade, which a frozen tab can block. */
function browserRecords(name: string, transact: Transact): RecordStore {
  const openChannel = (): BroadcastChannel | undefined => globalThis.BroadcastChannel && new BroadcastChannel(`tigerchat-records:${name}`);
  const self = Math.random();
  const announce = (key: string, json: string | undefined): void => {
    const channel = openChannel();
    channel?.postMessage({ sender: self, key, json });
    channel?.close();
  };

  return {
    load: () =>
      transact((_pending, done, give) => {
        const records: Record<string, string> = {};
        then(done.openCursor(IDBKeyRange.lowerBound("")), (cursor) => {
          if (!cursor) return give(records);
          records[cursor.key as string] = cursor.value as string;
          cursor.continue();
        });
      }),

    put: async (key, json) => {
      await transact((_pending, done) => (json === undefined ? done.delete(key) : done.put(json, key)));
      announce(key, json);
    },

    announce,

    watch: (listener) => {
      const channel = openChannel();
      channel?.addEventListener("message", ({ data }: MessageEvent<{ sender: number; key: string; json?: string }>) => {
        if (data.sender !== self) listener(data.key, data.json);
      });
      return () => channel?.close();
    },
  };
}

function then<T>(request: IDBRequest<T>, next: (result: T) => unknown): void {
  request.onsuccess = () => next(request.result);
}
