// Copies of the most recently used views, which a new view shows until its first read. They have only what the server sent.
import { Emitter } from "../emitter.js";
import { mayShow, type Owner } from "../owner.js";
import type { Storage } from "../storage.js";
import { InboxList, type InboxValue } from "./inbox-state.js";
import type { WindowCopy } from "./timeline-state.js";

const KEY_PREFIX = "view/";
const WRITE_DELAY_MS = 1000;
const HOUR_MS = 3_600_000;
/** A copy that could not be read again for this long is dropped. */
const AGE_MAX_MS = 30 * 24 * HOUR_MS;

export type TimelineName = `timeline ${string}`;

interface Values {
  inbox: InboxValue;
  blocks: string[];
  [name: TimelineName]: WindowCopy;
}

export interface Copy extends Owner {
  name: keyof Values;
  /** Only a timeline has a room. */
  room?: string;
  /** A later use has a higher number. */
  used: number;
  /** When the value was current, in Unix milliseconds. */
  time?: number;
  /** The user has erased a message that the value may have. */
  isDue?: boolean;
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
  #isWriting = false;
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

  windowOf(room: string): WindowCopy | undefined {
    return this.#own().find((copy) => copy.room === room)?.value as WindowCopy | undefined;
  }

  put<Name extends keyof Values>(name: Name, value: Values[Name], room?: string): void {
    if (this.#isClosed || this.#options.limit === 0) return;

    const { user, tenant } = this.#owner;
    const key = keyOf(this.#owner, name);
    const isNew = !this.#copies.has(key);
    this.#copies.set(key, { user, tenant, name, room, used: ++this.#uses, time: Date.now(), value });
    this.#writeLater(key);
    if (isNew) this.#trim();
  }

  /** Drops the expired copies, and returns those that must be read again. */
  due(): Copy[] {
    this.#trim();
    return this.#own().filter(({ name, isDue, time = 0 }) => name !== "blocks" && (isDue || Math.abs(Date.now() - time) > HOUR_MS));
  }

  markDue(room: string): void {
    for (const copy of this.#own()) if (copy.room === room || copy.name === "inbox") this.#set({ ...copy, isDue: true });
  }

  /** Gives a copy a newer value or, without one, drops it. It does nothing if the copy has changed in the meantime. */
  replace(copy: Copy, value: unknown): void {
    if (this.#copies.get(keyOf(copy, copy.name)) !== copy) return;
    if (value) this.#set({ ...copy, value, time: Date.now(), isDue: undefined });
    else this.#remove(copy);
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
    clearTimeout(this.#timer);
    for (const key of this.#unwritten) void this.#write(key);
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

  #set(copy: Copy): void {
    const key = keyOf(copy, copy.name);
    this.#copies.set(key, copy);
    this.#writeLater(key);
  }

  #trim(): void {
    // The blocks have no text, and every other copy needs them.
    for (const copy of this.#own()) if (copy.name !== "blocks" && copy.time && Date.now() - copy.time > AGE_MAX_MS) this.#remove(copy);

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
    this.#schedule();
  }

  #schedule(): void {
    this.#timer ??= setTimeout(() => void this.#writeInTurn(), WRITE_DELAY_MS);
  }

  /** Writes one copy at a time, because a new message waits for all writes that the store already has. */
  async #writeInTurn(): Promise<void> {
    this.#timer = undefined;
    if (this.#isWriting) return this.#schedule();

    this.#isWriting = true;
    for (const key of [...this.#unwritten]) if (!this.#isClosed) await this.#write(key);
    this.#isWriting = false;
  }

  #write(key: string): Promise<unknown> {
    this.#unwritten.delete(key);
    const copy = this.#options.isStored ? this.#copies.get(key) : undefined;
    // A full disk must not stop the chat. The next write includes this record again.
    return this.#storage.put(key, copy).catch(() => this.#unwritten.add(key));
  }
}
