// The refused entries, from their refusal until the application retries or cancels them.
//
// Invariant: a refused entry leaves the store's outbox only after its record is durable.
import { ClientError, ServerError, type TigerChatError, type WireError } from "../errors.js";
import { mayShow, type Owner } from "../owner.js";
import type { Storage, StoredRecord } from "../storage.js";
import type { OutboxEntry } from "./store.js";

const KEY_PREFIX = "failed/";
/** The most failures that are kept after their callers were notified. A bot never cancels them. */
const AWAITED_MAX = 100;

export interface FailedEntry {
  entry: OutboxEntry;
  error: TigerChatError;
}

interface Failure extends FailedEntry {
  /** The refusal has rejected a promise of the application. */
  awaited: boolean;
  order: number;
}

type FailureRecord = Owner & Omit<Failure, "error"> & { error: WireError };

export class Failures {
  /** The owner's failures, oldest first. It is the same array until they change. */
  list: readonly Failure[] = [];
  readonly #storage: Storage;
  readonly #owner: Owner;
  readonly #onChange: () => void;
  /** By the entry's id, with the failures of other owners. */
  readonly #all = new Map<string, Failure>();
  #order = 0;

  constructor(storage: Storage, owner: Owner, onChange: () => void) {
    this.#storage = storage;
    this.#owner = owner;
    this.#onChange = onChange;
    storage.on("loaded", (record) => this.#read(record));
    storage.on("shared", (record) => {
      this.#read(record);
      this.update();
    });
  }

  has(id: string): boolean {
    return this.#all.has(id);
  }

  find(id: string): FailedEntry | undefined {
    return this.list.find(({ entry }) => entry.id === id);
  }

  /** Lists the failure once it is durable, so that no crash sends a message that the user saw fail. `onStored` returns whether to list it. */
  add(refused: OutboxEntry, error: TigerChatError, awaited: boolean, onStored: () => boolean): Promise<void> {
    const { user, tenant } = this.#owner;
    const entry = { ...refused, user, tenant };
    const order = ++this.#order;

    // The SDK's own error means that another tab has ended the entry, so the other tabs must not show it.
    const record: FailureRecord | undefined = error instanceof ServerError ? { user, tenant, entry, error: error.details, awaited, order } : undefined;
    const move = async (): Promise<void> => {
      if (record) await this.#storage.put(KEY_PREFIX + entry.id, record);
      await this.#storage.store.remove(entry.id);
    };
    const list = (): void => {
      if (!onStored()) return;
      this.#all.set(entry.id, { entry, error, awaited, order });
      this.update();
      for (const old of this.list.filter((failure) => failure.awaited).slice(0, -AWAITED_MAX)) this.forget(old.entry.id);
    };
    // If the store fails, the next run sends the entry again.
    return this.#storage.run(move).then(list, list);
  }

  /** Resolves when the failure has left the store too. */
  async remove(id: string): Promise<void> {
    if (!this.#all.delete(id)) return;

    // The outbox still has the entry if its move was interrupted.
    const writes = this.#storage.store.clientRecords ? [this.#storage.run((store) => store.remove(id)), this.#storage.put(KEY_PREFIX + id)] : [];
    this.update();
    await Promise.all(writes);
  }

  /** Removes a failure without waiting. If the store fails, the next run shows the failure again. */
  forget(id: string): void {
    this.remove(id).catch(() => {});
  }

  /** Empties the memory, but not the store. */
  clear(): void {
    this.#all.clear();
    this.update();
  }

  /** Rebuilds the list, after a change of the failures or of what is known of the owner. */
  update(): void {
    const list = [...this.#all.values()].filter(({ entry }) => mayShow(this.#owner, entry)).sort((a, b) => a.order - b.order);
    if (list.length === this.list.length && list.every((failure, index) => failure === this.list[index])) return;

    this.list = list;
    this.#onChange();
  }

  #read({ key, value }: StoredRecord): void {
    if (!key.startsWith(KEY_PREFIX)) return;
    if (!value) return void this.#all.delete(key.slice(KEY_PREFIX.length));

    const { entry, error, awaited, order } = value as FailureRecord;
    this.#order = Math.max(this.#order, order);
    this.#all.set(entry.id, { entry, error: new ServerError(error), awaited, order });
  }
}

export function isCancellation(error: TigerChatError): boolean {
  return error instanceof ClientError && error.reason === "cancelled";
}
