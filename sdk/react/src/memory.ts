// The default store of a provider. It passes pending and failed messages from a client to its successor, as after an expired token.
import type { OutboxEntry, OutboxStore } from "tigerchat";

interface Kept {
  entry: OutboxEntry;
  identity: string;
}

export class ProviderMemory {
  readonly #entries = new Map<string, Kept>();
  readonly #records = new Map<string, string>();

  storeFor(identity: string): OutboxStore {
    const list = (predicate: (kept: Kept) => boolean): Promise<OutboxEntry[]> =>
      Promise.resolve([...this.#entries.values()].filter(predicate).map(({ entry }) => ({ ...entry })));

    return {
      load: () => list((kept) => kept.identity === identity),
      // A client reloads when it has connected. It then recognizes its user's entries, whatever token they were written with.
      reload: () => list((kept) => kept.identity === identity || kept.entry.tenant !== undefined),
      add: (entry) => Promise.resolve(void this.#entries.set(entry.id, { entry: { ...entry }, identity })),
      swapKey: (id, _expected, key) => {
        const kept = this.#entries.get(id);
        if (kept) kept.entry.key = key;
        return Promise.resolve(key);
      },
      remove: (id) => Promise.resolve(void this.#entries.delete(id)),
      clientRecords: {
        load: () => Promise.resolve(Object.fromEntries(this.#records)),
        put: (key, json) => Promise.resolve(void (json === undefined ? this.#records.delete(key) : this.#records.set(key, json))),
      },
    };
  }
}
