// The pending entries of other tabs. They are only shown, because an entry that two tabs may send cannot be cancelled.
import { isForeign, type Owner } from "../owner.js";
import type { Committed } from "../protocol.js";
import type { OutboxEntry } from "./store.js";

export const TAB_NOTICE_KEY = "outbox";
/** A tab that reports no progress in a room for this long may be closed or frozen. */
const SILENCE_MS = 5000;

export type TabNotice = { entry: OutboxEntry } & (
  | { type: "queued" | "cancelled" }
  | { type: "waiting"; delayMs: number }
  | { type: "sent"; result: Committed }
);

export class OtherTabs {
  readonly #owner: Owner;
  readonly #takeOver: () => void;
  readonly #entries = new Map<string, OutboxEntry>();
  /** By room. */
  readonly #timers = new Map<string, ReturnType<typeof setTimeout>>();

  constructor(owner: Owner, takeOver: () => void) {
    this.#owner = owner;
    this.#takeOver = takeOver;
  }

  get entries(): OutboxEntry[] {
    return [...this.#entries.values()].filter((entry) => !isForeign(entry, this.#owner));
  }

  add(entry: OutboxEntry): void {
    this.#entries.set(entry.id, entry);
    if (!this.#timers.has(entry.params.room)) this.expectProgress(entry.params.room);
  }

  remove(id: string): OutboxEntry | undefined {
    const entry = this.#entries.get(id);
    this.#entries.delete(id);
    if (entry && !this.#hasRoom(entry.params.room)) this.#stopTimer(entry.params.room);
    return entry;
  }

  /** Restarts the wait for the room's next notice. */
  expectProgress(room: string, delayMs = 0): void {
    this.#stopTimer(room);
    if (!this.#hasRoom(room)) return;

    const onSilence = (): void => {
      // The takeover may fail.
      this.expectProgress(room);
      this.#takeOver();
    };
    this.#timers.set(room, setTimeout(onSilence, delayMs + SILENCE_MS));
  }

  clear(): void {
    this.#entries.clear();
    for (const room of this.#timers.keys()) this.#stopTimer(room);
  }

  #hasRoom(room: string): boolean {
    return this.entries.some(({ params }) => params.room === room);
  }

  #stopTimer(room: string): void {
    clearTimeout(this.#timers.get(room));
    this.#timers.delete(room);
  }
}
