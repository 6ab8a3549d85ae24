// The application's way to empty a store.
import { ClientError } from "tigerchat";
import { storeFailed } from "../host.js";
import type { Store, Write } from "./store.js";

/** Each room with texts has records under its name in hexadecimal. */
const ROOM_KEY = /^room\/([0-9a-f]+)\//;

/** Deletes all keys and texts of a store that no device is using, and closes it. It cannot be undone, and the server does not learn of it. */
export async function clearStore(store: Store): Promise<void> {
  if (store.name === undefined) return deleteAll(store);

  await navigator.locks.request(store.name, { ifAvailable: true }, (lock) => {
    if (!lock) throw new ClientError("store_failed", "the encryption store is in use: close its device in all tabs first");
    return deleteAll(store);
  });
}

async function deleteAll(store: Store): Promise<void> {
  try {
    const keys = Object.keys(await store.records());
    const rooms = new Set(keys.flatMap((key) => ROOM_KEY.exec(key)?.[1] ?? []));
    const drops = [...rooms].map((hex): Write => ({ type: "drop", room: decodeURIComponent(hex.replace(/../g, "%$&")), from: 1, to: Number.MAX_SAFE_INTEGER }));
    await store.apply([...drops, { type: "delete", prefix: "" }]);
  } catch (cause) {
    storeFailed(cause);
  } finally {
    await store.close();
  }
}
