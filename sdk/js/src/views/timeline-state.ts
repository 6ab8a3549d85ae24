// A window of a room's or thread's current messages, followed by the user's unconfirmed ones. It does no IO.
//
// Invariant: a row includes the effect of every entry up to its `asOf` or the last applied entry, whichever is later. So a
// page must be at least as new as the last applied entry. The rows are a range of the merged order, which in a global room is
// not that of their `seq`. Other users' reactions may be missing until their totals arrive.
import { erasedSeq } from "../cursor.js";
import type { TigerChatError } from "../errors.js";
import { type FailedEntry, isCancellation } from "../outbox/failures.js";
import type { OutboxChange } from "../outbox/outbox.js";
import type { OutboxEntry } from "../outbox/store.js";
import { type Feature, type HistoryPage, Kind, type MessageTotals, type RoomEvent, type U64 } from "../protocol.js";
import type { Unconfirmed } from "./changes.js";
import { HiddenMentions } from "./hidden-mentions.js";
import { asErased, countOwn, findReaction, isListed, type Message, type Selection, toMessage, withBody, withReaction, withTotals } from "./message.js";
import { parentOf, UnconfirmedList } from "./unconfirmed.js";

/** History lists this many of a message's reactions. With a full list, the counts of others are unknown. */
const REACTIONS_LISTED = 32;
/** The server counts unread replies among this many of a thread's newest. */
const REPLIES_COUNTED = 100;
/** Up to this many reactions, leaving out those of blocked users is worth a read for each change. */
const REACTIONS_EXACT = 100;

export type Side = "older" | "newer";

interface Row {
  seq: number;
  asOf: number;
  /** The user has at most this many reactions to the message, including any that a full list hides. */
  ownMax: number;
  key: string;
  message: Message;
}

/** The newest part of a window. It is plain JSON, and stores keep it. */
export interface WindowCopy {
  epoch: U64;
  cluster?: string;
  older: boolean;
  newer: boolean;
  rows: Pick<Row, "key" | "message">[];
}

export class TimelineState {
  readonly more = { older: false, newer: false };
  epoch?: U64;
  user = "";
  /** Only a member has unread replies. It is absent until a reply needs it. */
  isMember?: boolean;
  features: readonly Feature[] = [];
  /** The cluster id under which the rows were read. */
  cluster?: string;
  hidden = new HiddenMentions();
  readonly #selection: Selection;
  readonly #limit: number;
  readonly #unconfirmed = new UnconfirmedList();
  #rows: Row[] = [];
  #blocked: ReadonlySet<string> = new Set();
  /** No message up to this entry remains to be appended. */
  #head = 0;
  /** Every row includes the user's changes up to this entry. */
  #applied = 0;

  constructor(limit: number, selection: Selection) {
    this.#limit = limit;
    this.#selection = selection;
  }

  get messages(): Message[] {
    return this.#unconfirmed.show(this.#rows.map((row) => row.message), this.epoch, this.user);
  }

  /** The `seq` in the middle of a window that does not reach the newest message. */
  get middle(): U64 | undefined {
    return this.more.newer ? this.#rows[this.#rows.length >> 1]?.message.seq : undefined;
  }

  /** The marker of a user who has read the window. The room's count includes replies, so the marker passes those that are left out. */
  get readSeq(): number {
    return this.#selection.replies || this.more.newer ? this.highestSeq : Math.max(this.highestSeq, this.#head);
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

  countsAsUnread({ kind, author, erased }: RoomEvent): boolean {
    return kind === Kind.message && author !== this.user && !erased;
  }

  /** Returns whether they are other users than before. */
  setBlocked(users: ReadonlySet<string>): boolean {
    const hasChanged = users.size !== this.#blocked.size || [...users].some((user) => !this.#blocked.has(user));
    this.#blocked = users;
    for (const row of this.#rows) {
      const blocked = users.has(row.message.author);
      if (blocked !== row.message.blocked) row.message = { ...row.message, blocked };
    }
    return hasChanged;
  }

  clear(): void {
    this.#rows = [];
    this.#head = this.#applied = 0;
    this.epoch = undefined;
    this.hidden = new HiddenMentions();
    this.more.older = this.more.newer = false;
    this.#unconfirmed.removeIf(({ result }) => result);
  }

  copy(size: number): WindowCopy {
    const rows = this.#rows.slice(-size).map(({ key, message }) => ({ key, message }));
    return { epoch: this.epoch!, cluster: this.cluster, older: this.more.older || this.#rows.length > size, newer: this.more.newer, rows };
  }

  /** Shows a copy. No entry may be applied before the next `reset`. */
  restore({ epoch, cluster, older, newer, rows }: WindowCopy): void {
    this.epoch = epoch;
    this.cluster = cluster;
    this.more.older = older;
    this.more.newer = newer;
    this.#rows = rows.map(({ key, message }) => ({ seq: Number(message.seq), asOf: 0, ownMax: Infinity, key, message }));
    this.#trim("older");
    this.setBlocked(this.#blocked);
    this.#unconfirmed.removeIf(({ entry }) => this.#isCommitted(entry));
  }

  /** Starts again from this page. A message that the window had keeps its id. */
  reset(page: HistoryPage): void {
    const before = new Map(this.#rows.map((row) => [row.seq, row]));
    this.epoch = page.epoch;
    this.#rows = [];
    this.#head = 0;
    this.#applied = Number(page.head);
    this.isMember = undefined;
    this.more.older = page.older;
    this.extend("newer", page);

    for (const row of this.#rows) {
      const old = before.get(row.seq);
      if (old && old.key === row.key) row.message.id = old.message.id;
    }
  }

  /** Adds a page that adjoins the window. Beyond the limit, messages leave at the other end. */
  extend(side: Side, page: HistoryPage): void {
    const rows = page.messages.map((event) => this.#toRow(event, page.head));
    this.#rows = side === "older" ? [...rows, ...this.#rows] : [...this.#rows, ...rows];
    this.more[side] = page[side];
    if (side === "newer") this.hidden.suspect(page.head);
    if (side === "newer" && !page.newer) this.#head = Math.max(this.#head, Number(page.head));
    this.#dropConfirmed();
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
    if (event.mentioned && event.parent) this.hidden.suspect(event.seq);
    // A page that reaches the head lacks the late messages that belong before it.
    if ((seq > this.#head || event.origin) && isListed(this.#selection, event)) this.#insert(event);
    this.applied(seq);

    const erased = erasedSeq(event);
    if (erased) return this.#erase(erased);
    const row = this.#find(event.parent);
    if (row && event.kind === Kind.reaction && event.author === this.user) row.ownMax++;
    if (!row || seq <= row.asOf) return;
    return event.kind === Kind.message ? this.#countReply(row, event) : this.#change(row, event);
  }

  /** The subscription has passed this entry. */
  applied(seq: number): void {
    this.#head = Math.max(this.#head, seq);
    this.#applied = Math.max(this.#applied, seq);
    this.#dropConfirmed();
  }

  /** Replaces a message's counts. Returns the message if it must be read again. */
  applyTotals(totals: MessageTotals): U64 | undefined {
    const row = this.#find(totals.seq);
    if (!row || row.message.erased || Number(totals.as_of) <= row.asOf) return;

    const { reactions } = row.message;
    const mayHideOwn = reactions.length >= REACTIONS_LISTED && countOwn(reactions) < row.ownMax;
    // Totals count all users, so a new emoji may be the text of a blocked user.
    const mayBeBlocked = this.#blocked.size > 0 && this.features.includes("accounts");
    if (mayBeBlocked && totals.reactions.reduce((sum, { count }) => sum + count, 0) <= REACTIONS_EXACT) return totals.seq;
    if ((mayHideOwn || mayBeBlocked) && !totals.reactions.every(({ emoji }) => findReaction(reactions, emoji))) return totals.seq;
    row.message = { ...row.message, reactions: withTotals(reactions, totals) };
  }

  /** The lowest `seq` in the window that is above this one, or infinity. */
  seqAfter(seq: number): number {
    return this.#rows.reduce((lowest, row) => (row.seq > seq ? Math.min(lowest, row.seq) : lowest), Infinity);
  }

  /** Replaces the unacknowledged entries with those that the client has for the room. */
  setOutbox(pending: OutboxEntry[], failed: FailedEntry[]): void {
    const ids = new Set([...pending, ...failed.map(({ entry }) => entry)].map(({ id }) => id));
    this.#unconfirmed.removeIf(({ entry, result }) => !result && !ids.has(entry.id));
    for (const { entry, error } of failed) this.#show({ entry, status: "failed", error });
    for (const entry of pending) this.#show({ entry, status: "pending" });
  }

  /** A refusal arrives through `setOutbox`. */
  onOutbox(change: OutboxChange | { type: "waiting"; entry: OutboxEntry; error: TigerChatError }): void {
    const { type, entry } = change;
    if (type === "queued") return this.#show({ entry, status: "pending" });
    if (!this.#unconfirmed.get(entry.id)) return;

    if (type === "sent") this.#unconfirmed.set({ entry, status: "pending", result: change.result });
    else if (type === "waiting") this.#unconfirmed.set({ entry, status: "pending", error: change.error });
    else if (isCancellation(change.error)) this.#unconfirmed.removeIf((item) => item.entry.id === entry.id);
    this.#dropConfirmed();
  }

  #show(item: Unconfirmed): void {
    const { entry } = item;
    if (this.#unconfirmed.get(entry.id)?.status === item.status || this.#isCommitted(entry)) return;
    if (entry.method !== "publish" || isListed(this.#selection, { kind: Kind.message, parent: parentOf(entry) })) this.#unconfirmed.set(item);
  }

  /** An entry of an earlier run or another tab may be committed already. */
  #isCommitted({ key, user = this.user }: OutboxEntry): boolean {
    return key !== undefined && this.#rows.some((row) => row.key === key && row.message.author === user);
  }

  /** An acknowledged message or change stays until its entry has arrived, so that it never disappears in between. */
  #dropConfirmed(): void {
    if (this.epoch === undefined) return;
    this.#unconfirmed.removeIf(({ entry, result }) => {
      const reached = entry.method === "publish" ? this.#head : this.#applied;
      return result && (result.epoch !== this.epoch || Number(result.seq) <= reached);
    });
  }

  #erase(seq: U64): U64 | undefined {
    const row = this.#find(seq);
    if (!row) return this.#rows.some((row) => row.seq <= Number(seq)) ? seq : undefined;

    if (!row.message.erased) row.message = asErased(row.message);
    // The parent no longer counts this reply.
    return this.#find(row.message.parent)?.message.seq;
  }

  #countReply(row: Row, event: RoomEvent): U64 | undefined {
    const { replies, unreadReplies = 0, seq } = row.message;
    const isUnread = this.isMember && this.countsAsUnread(event);
    row.message = { ...row.message, replies: replies + 1 };
    // A thread that began before shard release 3 never has unread replies, and only a page shows that.
    if (isUnread && unreadReplies === 0 && replies > 0) return seq;

    if (isUnread) row.message = { ...row.message, unreadReplies: Math.min(unreadReplies + 1, REPLIES_COUNTED) };
    // The user's own reply may push an unread one out of those that are counted.
    return replies >= REPLIES_COUNTED && unreadReplies > 0 && !isUnread ? seq : undefined;
  }

  #change(row: Row, event: RoomEvent): U64 | undefined {
    const { message } = row;
    const isReaction = event.kind === Kind.reaction;
    // An earlier server's pages count the reactions of blocked users, so its entries must count too.
    const isBlocked = isReaction && this.#blocked.has(event.author) && this.features.includes("accounts");
    if (message.erased || event.origin?.superseded || isBlocked) return;
    if (event.erased || (isReaction && message.reactions.length >= REACTIONS_LISTED)) return message.seq;

    if (event.kind === Kind.edit) row.message = { ...message, ...withBody(event.body), edited: { seq: event.seq, time: event.time }, mentioned: event.mentioned || undefined };
    if (isReaction) row.message = { ...message, reactions: withReaction(message.reactions, event.body as { emoji: string }, event.author === this.user) };
  }

  /** The row takes the place of the unconfirmed message with the same key. */
  #toRow(event: RoomEvent, asOf: U64): Row {
    const [own] = event.author === this.user ? this.#unconfirmed.removeIf(({ entry }) => entry.key === event.key) : [];
    const id = own?.entry.id ?? `${event.epoch}:${event.seq}`;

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
