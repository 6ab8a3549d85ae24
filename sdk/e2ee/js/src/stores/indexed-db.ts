import { ClientError } from "tigerchat";
import { AFTER_ASCII, ClaimLost, type Store, type Text, type Write } from "./store.js";

export const DATABASE_PREFIX = "tigerchat-e2ee:";
const VERSION = 1;
/** The latest claim is among the texts, under a name that no room has. A device would take a record for its own. */
const CLAIM = { room: "", seq: 0 };

function result<T>(request: IDBRequest<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error!);
  });
}

function committed(transaction: IDBTransaction): Promise<unknown> {
  return new Promise((resolve, reject) => {
    transaction.oncomplete = resolve;
    transaction.onabort = () => reject(transaction.error!);
  });
}

async function latestTerm(transaction: IDBTransaction): Promise<number> {
  const claim = (await result(transaction.objectStore("texts").get([CLAIM.room, CLAIM.seq]))) as { term: number } | undefined;
  return claim?.term ?? 0;
}

/** Begins an upgrade, which makes all tabs close the database, and then abandons it. Tabs of release 0.1.2 do not reopen it. */
function disconnectOthers(name: string): Promise<void> {
  return new Promise((resolve, reject) => {
    const request = indexedDB.open(name, VERSION + 1);
    request.onupgradeneeded = () => request.transaction!.abort();
    request.onerror = (event) => {
      event.preventDefault();
      if (request.error!.name === "AbortError") resolve();
      else reject(request.error!);
    };
    request.onsuccess = () => {
      request.result.close();
      reject(new Error("a later release has upgraded the database"));
    };
  });
}

async function write(transaction: IDBTransaction, change: Write): Promise<unknown> {
  const [records, texts] = [transaction.objectStore("records"), transaction.objectStore("texts")];
  switch (change.type) {
    case "put":
      return records.put(change.value, change.key);
    case "delete":
      return records.delete(IDBKeyRange.bound(change.prefix, change.prefix + AFTER_ASCII));
    case "text":
      return texts.put(change.text);
    case "erase":
      for (const key of await result(texts.index("message").getAllKeys([change.room, change.seq]))) texts.delete(key);
      return texts.delete([change.room, change.seq]);
    case "confirm": {
      const text = (await result(texts.get([change.room, change.seq]))) as Text | undefined;
      return text?.time === change.time ? undefined : texts.delete([change.room, change.seq]);
    }
    case "drop":
      return texts.delete(IDBKeyRange.bound([change.room, change.from], [change.room, change.to]));
  }
}

/** A store in the browser, which all tabs of an origin share. It serves one user of one tenant. */
export function indexedDbStore(label: string): Store {
  if (!globalThis.indexedDB || !globalThis.navigator?.locks) {
    throw new ClientError("invalid_argument", "encryption needs a page on HTTPS or localhost; in Node.js, pass sqliteStore(path) as `store`");
  }
  const name = DATABASE_PREFIX + label;
  let opened: Promise<IDBDatabase> | undefined;
  let claimed: number | undefined;

  async function open(): Promise<IDBDatabase> {
    const request = indexedDB.open(name, VERSION);
    request.onupgradeneeded = () => {
      request.result.createObjectStore("records");
      request.result.createObjectStore("texts", { keyPath: ["room", "seq"] }).createIndex("message", ["room", "message"]);
    };
    const database = await result(request);
    database.onversionchange = ({ newVersion }) => {
      database.close();
      // A deleted database must not return with a part of the device's state.
      if (newVersion !== null) opened = undefined;
    };
    return database;
  }

  async function begin(mode?: IDBTransactionMode): Promise<IDBTransaction> {
    return (await (opened ??= open())).transaction(["records", "texts"], mode, { durability: "strict" });
  }

  async function claim(): Promise<{ term: number; release(): void }> {
    const transaction = await begin("readwrite");
    // The time keeps terms rising if the database is deleted.
    const term = Math.max((await latestTerm(transaction)) + 1, Date.now());
    transaction.objectStore("texts").put({ ...CLAIM, term });
    await committed(transaction);

    claimed = term;
    return {
      term,
      release() {
        if (claimed === term) claimed = undefined;
      },
    };
  }

  return {
    name,
    fencing: { claim, disconnectOthers: () => disconnectOthers(name) },
    async records() {
      const records = (await begin()).objectStore("records");
      const [keys, values] = await Promise.all([result(records.getAllKeys()), result(records.getAll())]);
      return Object.fromEntries(keys.map((key, index) => [key as string, values[index] as string]));
    },
    async apply(writes) {
      const term = claimed;
      const transaction = await begin("readwrite");
      try {
        if (term !== undefined && term !== (await latestTerm(transaction))) throw new ClaimLost("another tab has taken the store");
        for (const change of writes) await write(transaction, change);
      } catch (error) {
        transaction.abort();
        throw error;
      }
      await committed(transaction);
    },
    async texts(room, from, to) {
      return (await result((await begin()).objectStore("texts").getAll(IDBKeyRange.bound([room, from], [room, to])))) as Text[];
    },
    async close() {
      const closing = opened;
      opened = undefined;
      (await closing)?.close();
    },
  };
}
