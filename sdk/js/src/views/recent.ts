// Copies of the most recently used views, which a new view shows until its first read. They have only what the server sent.
import { Emitter } from "../emitter.js";
import { mayShow, type Owner } from "../owner.js";
import type { U64 } from "../protocol.js";
import type { Storage } from "../storage.js";
import { InboxList, type InboxValue } from "./inbox-state.js";
import type { WindowCopy } from "./timeline-state.js";

const KEY_PREFIX = "view/";
const WRITE_DELAY_MS = 1000;

export type TimelineName = `timeline ${string}`;

interface Values {
  inbox: InboxValue;
  blocks: string[];
  [name: TimelineName]: WindowCopy;
}

interface Copy extends Owner {
  name: keyof Values;
  /** Only a timeline has a room. */
  room?: string;
  /** A later use has a higher number. */
  used: number;
  value: unknown;
}

export interface RecentOptions {
  /** The most timelines. With zero, no view is kept. */
  limit: number;
  isStored: boolean;
}

function keyOf({ tenant, user }: Owner, name: string): string {
  return KEY_PREFIX + JSON.stringify([tenant, user, name]);
}

/** It emits `change` when `get` may have another answer for a view that has read nothing yet. */
export class RecentViews extends Emitter<{ change: void }> {
  readonly #storage: Storage;
  readonly #owner: Owner;
  readonly #options: RecentOptions;
  /** By the record's key, with the copies of other owners. */
  readonly #copies = new Map<string, Copy>();
  readonly #unwritten = new Set<string>();
  #uses = 0;
  #timer?: ReturnType<typeof setTimeout>;
  #isClosed = false;

  constructor(storage: Storage, owner: Owner, options: RecentOptions) {
    super();
    this.#storage = storage;
    this.#owner = owner;
    this.#options = options;
    storage.on("loaded", ({ key, value }) => {
      if (!key.startsWith(KEY_PREFIX) || this.#copies.has(key) || this.#isClosed) return;
      const copy = value as Copy;
      this.#copies.set(key, copy);
      this.#uses = Math.max(this.#uses, copy.used);
    });
  }

  get<Name extends keyof Values>(name: Name): Values[Name] | undefined {
    return this.#own().find((copy) => copy.name === name)?.value as Values[Name] | undefined;
  }

  epochOf(room: string): U64 | undefined {
    return (this.#own().find((copy) => copy.room === room)?.value as WindowCopy | undefined)?.epoch;
  }

  put<Name extends keyof Values>(name: Name, value: Values[Name], room?: string): void {
    if (this.#isClosed || this.#options.limit === 0) return;

    const { user, tenant } = this.#owner;
    const key = keyOf(this.#owner, name);
    const isNew = !this.#copies.has(key);
    this.#copies.set(key, { user, tenant, name, room, used: ++this.#uses, value });
    this.#writeLater(key);
    if (isNew) this.#trim();
  }

  drop(name: keyof Values): void {
    for (const copy of this.#own()) if (copy.name === name) this.#remove(copy);
  }

  /** Drops all text of a room that the user has lost. */
  dropRoom(room: string): void {
    for (const copy of this.#own()) if (copy.room === room) this.#remove(copy);

    const inbox = new InboxList(this.get("inbox"));
    if (!inbox.value.rooms.some((item) => item.room === room)) return;
    inbox.apply({ room, removed: true });
    this.put("inbox", inbox.value);
  }

  /** The store has loaded, or more is known of the owner. */
  update(): void {
    this.#trim();
    this.emit("change", undefined);
  }

  /** Starts the writes that are due, and empties the memory. */
  close(): void {
    this.#write();
    this.#isClosed = true;
    this.#copies.clear();
  }

  /** The owner's copies, the most recently used first. A client that could be of several tenants has none. */
  #own(): Copy[] {
    const { tenant } = this.#owner;
    const own = [...this.#copies.values()].filter((copy) => mayShow(this.#owner, copy));
    const isAmbiguous = tenant === undefined && own.some((copy) => copy.tenant !== own[0]!.tenant);
    return isAmbiguous ? [] : own.sort((a, b) => b.used - a.used);
  }

  #trim(): void {
    const { limit } = this.#options;
    const counted = this.#own().filter(({ room }) => room !== undefined || limit === 0);
    for (const copy of counted.slice(limit)) this.#remove(copy);
  }

  #remove(copy: Copy): void {
    const key = keyOf(copy, copy.name);
    this.#copies.delete(key);
    this.#writeLater(key);
  }

  #writeLater(key: string): void {
    if (!this.#storage.store.clientRecords || (!this.#options.isStored && this.#copies.has(key))) return;
    this.#unwritten.add(key);
    this.#timer ??= setTimeout(() => this.#write(), WRITE_DELAY_MS);
  }

  #write(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    for (const key of this.#unwritten) {
      const copy = this.#options.isStored ? this.#copies.get(key) : undefined;
      // A full disk must not stop the chat. The next write includes this record again.
      this.#storage.put(key, copy).catch(() => this.#unwritten.add(key));
    }
    this.#unwritten.clear();
  }
}
