// A window of a room's or thread's current messages, followed by the user's unconfirmed ones. It does no IO.
//
// Invariant: a row includes the effect of every entry up to its `asOf` or the last applied entry, whichever is later. So a
// page must be at least as new as the last applied entry. The rows are a range of the merged order, which in a global room is
// not that of their `seq`. Other users' reactions may be missing until their totals arrive.
import { erasedSeq } from "../cursor.js";
import type { TigerChatError } from "../errors.js";
import type { OutboxChange } from "../outbox/outbox.js";
import type { OutboxEntry } from "../outbox/store.js";
import { type Committed, type HistoryPage, Kind, type MessageTotals, type RoomEvent, type U64 } from "../protocol.js";
import { countOwn, findReaction, type Message, toMessage, withBody, withReaction, withTotals } from "./message.js";

/** History lists this many of a message's reactions. With a full list, the counts of others are unknown. */
const REACTIONS_LISTED = 32;
const FAILED_MAX = 100;

export type Side = "older" | "newer";

interface Row {
  seq: number;
  asOf: number;
  /** The user has at most this many reactions to the message, including any that a full list hides. */
  ownMax: number;
  key: string;
  message: Message;
}

export class TimelineState {
  readonly more = { older: false, newer: false };
  epoch?: U64;
  readonly #thread: U64 | undefined;
  readonly #limit: number;
  readonly #unconfirmed = new Map<string, { entry: OutboxEntry; message: Message; result?: Committed }>();
  #rows: Row[] = [];
  #user = "";
  #blocked: ReadonlySet<string> = new Set();
  /** No message up to this entry remains to be appended. */
  #head = 0;

  constructor(limit: number, thread?: U64) {
    this.#limit = limit;
    this.#thread = thread;
  }

  get messages(): Message[] {
    return [...this.#rows, ...this.#unconfirmed.values()].map((item) => item.message);
  }

  /** Zero if the window is empty. */
  get highestSeq(): number {
    return this.#rows.reduce((seq, row) => Math.max(seq, row.seq), 0);
  }

  /** The committed message at one end of the window. */
  end(side: Side): Message | undefined {
    return this.#rows.at(side === "older" ? 0 : -1)?.message;
  }

  has(seq: U64): boolean {
    return this.#find(seq) !== undefined;
  }

  setUser(author: string): void {
    if (author === this.#user) return;
    this.#user = author;
    for (const [id, item] of this.#unconfirmed) {
      if ((item.entry.user ?? author) === author) item.message = { ...item.message, author };
      else this.#unconfirmed.delete(id);
    }
  }

  setBlocked(users: ReadonlySet<string>): void {
    this.#blocked = users;
    for (const row of this.#rows) {
      const blocked = users.has(row.message.author);
      if (blocked !== row.message.blocked) row.message = { ...row.message, blocked };
    }
  }

  clear(): void {
    this.#rows = [];
    this.#head = 0;
    this.epoch = undefined;
    this.more.older = this.more.newer = false;
    for (const [id, { result }] of this.#unconfirmed) if (result) this.#unconfirmed.delete(id);
  }

  /** Starts again from the newest page. */
  reset(page: HistoryPage): void {
    this.epoch = page.epoch;
    this.#rows = [];
    this.#head = 0;
    this.more.older = page.older;
    this.extend("newer", { ...page, newer: false });
  }

  /** Adds a page that adjoins the window. Beyond the limit, messages leave at the other end. */
  extend(side: Side, page: HistoryPage): void {
    const rows = page.messages.map((event) => this.#toRow(event, page.head));
    this.#rows = side === "older" ? [...rows, ...this.#rows] : [...this.#rows, ...rows];
    this.more[side] = page[side];
    if (side === "newer" && !page.newer) this.#advance(Number(page.head));
    this.expire(page.first);
    this.#trim(side === "older" ? "newer" : "older");
  }

  /** Replaces the messages that were read again. */
  refresh(page: HistoryPage): void {
    for (const event of page.messages) {
      const row = this.#find(event.seq);
      if (!row) continue;
      row.asOf = Number(page.head);
      row.message = toMessage(row.message.id, event, this.#blocked);
    }
  }

  /** Drops what retention has removed. With `isReached`, it is known to have reached the window. */
  expire(first: U64, isReached = this.#rows.some((row) => row.seq <= Number(first))): void {
    // Retention follows the order of arrival, so in a global room late messages before the window may be left.
    if (isReached && !this.end("older")?.origin) this.more.older = false;
    this.#rows = this.#rows.filter((row) => row.seq >= Number(first));
  }

  /** Applies the room's next entry. Returns a message that must be read again, or an erased entry whose parent may have to be. */
  apply(event: RoomEvent): U64 | undefined {
    const seq = Number(event.seq);
    // A page that reaches the head lacks the late messages that belong before it.
    if (event.kind === Kind.message && (seq > this.#head || event.origin) && this.#includes(event.parent)) this.#insert(event);
    this.#advance(seq);
    const erased = erasedSeq(event);
    const row = this.#find(erased ?? event.parent);
    if (!row) return erased && this.#rows.some((row) => row.seq <= Number(erased)) ? erased : undefined;
    if (event.kind === Kind.reaction && event.author === this.#user) row.ownMax++;
    if (seq <= row.asOf) return;
    const { message } = row;
    if (erased) row.message = { ...message, ...withBody(undefined), erased: true, edited: undefined, reactions: [] };
    else if (event.kind === Kind.message) row.message = { ...message, replies: Number(event.thread_seq) };
    else if (message.erased || event.origin?.superseded) return;
    else if (event.erased || (event.kind === Kind.reaction && message.reactions.length >= REACTIONS_LISTED)) return message.seq;
    else if (event.kind === Kind.edit) row.message = { ...message, ...withBody(event.body), edited: { seq: event.seq, time: event.time } };
    else if (event.kind === Kind.reaction) row.message = { ...message, reactions: withReaction(message.reactions, event, this.#user) };
  }

  /** Replaces a message's counts. Returns the message if it must be read again. */
  applyTotals(totals: MessageTotals): U64 | undefined {
    const row = this.#find(totals.seq);
    if (!row || row.message.erased || Number(totals.as_of) <= row.asOf) return;

    const { reactions } = row.message;
    const mayHideOwn = reactions.length >= REACTIONS_LISTED && countOwn(reactions) < row.ownMax;
    if (mayHideOwn && !totals.reactions.every(({ emoji }) => findReaction(reactions, emoji))) return totals.seq;
    row.message = { ...row.message, reactions: withTotals(reactions, totals) };
  }

  /** The lowest `seq` in the window that is above this one, or infinity. */
  seqAfter(seq: number): number {
    return this.#rows.reduce((lowest, row) => (row.seq > seq ? Math.min(lowest, row.seq) : lowest), Infinity);
  }

  /** Replaces the pending messages with those of the room's outbox. */
  setPending(entries: OutboxEntry[]): void {
    for (const [id, { message }] of this.#unconfirmed) if (message.status !== "failed") this.#unconfirmed.delete(id);
    for (const entry of entries) this.onOutbox({ type: "queued", entry });
  }

  onOutbox(change: OutboxChange | { type: "waiting"; entry: OutboxEntry; error: TigerChatError }): void {
    if (change.type === "queued") return this.#onQueued(change.entry);
    const item = this.#unconfirmed.get(change.entry.id);
    if (!item) return;
    if (change.type === "sent") {
      item.result = change.result;
      item.message = { ...item.message, status: "sent", seq: change.result.seq, time: change.result.time, error: undefined };
      return this.#advance(this.#head);
    }
    item.message = { ...item.message, status: change.type === "failed" ? "failed" : "pending", error: change.error };
    const failed = [...this.#unconfirmed.values()].filter(({ message }) => message.status === "failed");
    if (failed.length > FAILED_MAX) this.discard(failed[0]!.entry.id);
  }

  /** Removes a failed message, and returns its entry. */
  discard(id: string): OutboxEntry | undefined {
    const item = this.#unconfirmed.get(id);
    return item?.message.status === "failed" && this.#unconfirmed.delete(id) ? item.entry : undefined;
  }

  #onQueued(entry: OutboxEntry): void {
    if (entry.method !== "publish") return;
    const { id, key, user: author = this.#user, params } = entry;
    const parent = Number(params.parent) ? String(params.parent) : undefined;
    // An entry of an earlier run or another tab may be committed already.
    if (!this.#includes(parent) || (key && this.#rows.some((row) => row.key === key && row.message.author === author))) return;
    const message: Message = { id, status: "pending", author, ...withBody(params.body), erased: false, blocked: false, reactions: [], replies: 0, parent };
    this.#unconfirmed.set(id, { entry, message });
  }

  #includes(parent: U64 | undefined): boolean {
    return this.#thread === undefined || parent === this.#thread;
  }

  /** An acknowledged message stays until its entry has arrived, so that it never disappears in between. */
  #advance(seq: number): void {
    this.#head = Math.max(this.#head, seq);
    if (this.epoch === undefined) return;
    for (const [id, { result }] of this.#unconfirmed) {
      if (result && (result.epoch !== this.epoch || Number(result.seq) <= this.#head)) this.#unconfirmed.delete(id);
    }
  }

  /** The row takes the place of the unconfirmed message with the same key. */
  #toRow(event: RoomEvent, asOf: U64): Row {
    const own = event.author === this.#user ? [...this.#unconfirmed.values()].find(({ entry }) => entry.key === event.key) : undefined;
    const id = own?.entry.id ?? `${event.epoch}:${event.seq}`;
    this.#unconfirmed.delete(id);

    const message = toMessage(id, event, this.#blocked);
    const ownMax = message.reactions.length < REACTIONS_LISTED ? countOwn(message.reactions) : Infinity;
    return { seq: Number(event.seq), asOf: Number(asOf), ownMax, key: event.key, message };
  }

  /** Adds a message, unless the window has it or it belongs to a page that is not loaded. */
  #insert(event: RoomEvent): void {
    const row = this.#toRow(event, event.seq);
    const at = this.#rows.findLastIndex(({ message }) => !message.origin || !event.origin || message.origin.id <= event.origin.id) + 1;
    if (this.#rows[at - 1]?.seq === row.seq || (at === 0 && this.more.older) || (at === this.#rows.length && this.more.newer)) return;
    this.#rows.splice(at, 0, row);
    this.#trim(this.more.newer ? "newer" : "older");
  }

  #trim(side: Side): void {
    const excess = this.#rows.length - this.#limit;
    if (excess <= 0) return;
    this.#rows.splice(side === "older" ? 0 : this.#limit, excess);
    this.more[side] = true;
  }

  #find(position: U64 | undefined): Row | undefined {
    const seq = Number(position);
    if (seq) return this.#rows.findLast((row) => row.seq === seq);
  }
}
