import type { Client, Position, RoomEvent } from "tigerchat";
import { fold, type Folded } from "./entries.js";

const PAGE = 50;
/** The most entries of a room that the page holds. */
const ENTRIES_MAX = 3000;

/** The newest entries of one room, without gaps. */
export class RoomLog {
  readonly #client: Client;
  readonly #room: string;
  #events: RoomEvent[] = [];
  #folded?: Folded;
  /** The room has entries before the loaded ones. */
  hasOlder = false;

  constructor(client: Client, room: string) {
    this.#client = client;
    this.#room = room;
  }

  get folded(): Folded {
    // The oldest entry only provides the chain value that the next is verified against, until earlier ones are loaded.
    return (this.#folded ??= fold(this.hasOlder ? this.#events.slice(1) : this.#events));
  }

  get head(): number {
    return Number(this.#events.at(-1)?.seq ?? 0);
  }

  get canLoadOlder(): boolean {
    return this.hasOlder && this.#events.length + PAGE <= ENTRIES_MAX;
  }

  /** Loads the newest page, and returns the position after it. */
  async loadNewest(): Promise<Position> {
    const { messages, older, epoch, head, chain } = await this.#client.history(this.#room, { limit: PAGE + 1 });
    this.#set(messages, older);
    const last = messages.at(-1) ?? { seq: head, chain };
    return { epoch, seq: last.seq, chain: last.chain };
  }

  async loadOlder(): Promise<void> {
    const [oldest] = this.#events;
    if (!oldest) return;
    // The page overlaps by one entry, which is verified that way. If only that one fits, go without.
    let page = await this.#client.history(this.#room, { before: Number(oldest.seq) + 1, limit: PAGE + 1 });
    if (page.older && page.messages.length < 2) page = await this.#client.history(this.#room, { before: oldest.seq, limit: PAGE });
    if (oldest !== this.#events[0] || page.epoch !== oldest.epoch) return;
    const overlap = page.messages.at(-1)?.seq === oldest.seq ? 1 : 0;
    this.#set([...page.messages, ...this.#events.slice(overlap)], page.older);
  }

  /** Retention has removed the entries before the loaded ones. */
  markComplete(): void {
    this.#set(this.#events, false);
  }

  append(event: RoomEvent): void {
    this.#events.push(event);
    const isFull = this.#events.length > ENTRIES_MAX;
    if (isFull) this.#events.shift();
    this.#set(this.#events, this.hasOlder || isFull);
  }

  /** Drops the entries from `first` on. If none is left, the page before them is loaded. */
  async retract(first: string): Promise<void> {
    this.#set(this.#events.filter(({ seq }) => Number(seq) < Number(first)), this.hasOlder);
    if (this.#events.length > 0 || !this.hasOlder) return;
    const { messages, older } = await this.#client.history(this.#room, { before: first, limit: PAGE + 1 });
    this.#set(messages, older);
  }

  clear(): void {
    this.#set([], false);
  }

  #set(events: RoomEvent[], hasOlder: boolean): void {
    this.#events = events;
    this.hasOlder = hasOlder;
    this.#folded = undefined;
  }
}
