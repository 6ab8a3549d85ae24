import { ClientError } from "tigerchat";
import { AFTER_ASCII, type Store, type Text, type Write } from "./store.js";

function result<T>(request: IDBRequest<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error!);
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

/** A store in the browser, which all tabs of an origin share. Give each user and each tenant another name. */
export function indexedDbStore(label: string): Store {
  if (!globalThis.indexedDB || !globalThis.navigator?.locks) {
    throw new ClientError("invalid_argument", "encryption needs a page on HTTPS or localhost; in Node.js, pass sqliteStore(path) as `store`");
  }
  const name = `tigerchat-e2ee:${label}`;
  let opened: Promise<IDBDatabase> | undefined;

  async function open(): Promise<IDBDatabase> {
    const request = indexedDB.open(name, 1);
    request.onupgradeneeded = () => {
      request.result.createObjectStore("records");
      request.result.createObjectStore("texts", { keyPath: ["room", "seq"] }).createIndex("message", ["room", "message"]);
    };
    const database = await result(request);
    database.onversionchange = () => database.close();
    return database;
  }

  async function begin(mode?: IDBTransactionMode): Promise<IDBTransaction> {
    return (await (opened ??= open())).transaction(["records", "texts"], mode, { durability: "strict" });
  }

  return {
    name,
    async records() {
      const records = (await begin()).objectStore("records");
      const [keys, values] = await Promise.all([result(records.getAllKeys()), result(records.getAll())]);
      return Object.fromEntries(keys.map((key, index) => [key as string, values[index] as string]));
    },
    async apply(writes) {
      const transaction = await begin("readwrite");
      try {
        for (const change of writes) await write(transaction, change);
      } catch (error) {
        transaction.abort();
        throw error;
      }
      await new Promise((resolve, reject) => {
        transaction.oncomplete = resolve;
        transaction.onabort = () => reject(transaction.error!);
      });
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
