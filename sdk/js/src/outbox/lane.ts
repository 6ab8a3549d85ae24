// The outbox's entries for one room, sent in order.
import type { Calls } from "../calls.js";
import { withEpoch } from "../conditions.js";
import type { Connection } from "../connection.js";
import { ClientError, isError, isTemporary, type ServerError, TigerChatError } from "../errors.js";
import type { Link } from "../link.js";
import type { Committed, HistoryPage } from "../protocol.js";
import { backoff, retryDelay } from "../retry.js";
import { searchKey } from "./key-search.js";
import type { OutboxEntry } from "./store.js";

/** An entry fails when this many of its keys were refused for their time. */
const REKEYS_MAX = 5;
/** The temporary errors which prove that an attempt was not committed. */
const NOT_ADMITTED = ["slow_mode", "rate_limited", "too_many_in_flight"] as const;

export interface Item {
  entry: OutboxEntry;
  stored: boolean;
  /** The refusal of its key as too old or too new, until it has another. */
  refused?: ServerError;
  rekeys: number;
  /** The attempts that may have been committed. */
  attempts: number;
  /** Its final refusal, which is being stored. */
  failure?: TigerChatError;
  cancelling?: boolean;
  /** For a read marker: on this link it moves to the head. On a later one, that would include unseen messages. */
  toHeadOn?: Link;
  /** The application has a promise for the outcome. */
  awaited?: boolean;
  /** Absent for an entry of an earlier run. */
  settle?: (outcome: Committed | TigerChatError) => void;
}

export interface LaneContext {
  connection: Connection;
  calls: Calls;
  pipeline: number;
  /** Nothing may be sent, because older entries of other tabs are being read. */
  isHeld: () => boolean;
  onWait: (item: Item, error: TigerChatError, delayMs: number) => void;
  swapKey: (entry: OutboxEntry) => Promise<string | undefined>;
  finish: (item: Item, outcome: Committed | TigerChatError) => void;
}

function needsKey({ entry, refused }: Item): boolean {
  return entry.method !== "read" && (refused !== undefined || entry.key === undefined);
}

export class Lane {
  readonly items = new Set<Item>();
  readonly #context: LaneContext;
  #inFlight = 0;
  /** The next item to send, and the rest. It is dropped after a failure, so that sending restarts from the oldest. */
  #cursor?: { next?: Item; rest: Iterator<Item, undefined> };
  #last?: Item;
  /** A key is being stored or searched for. */
  #busy = false;
  #failures = 0;
  #pause?: ReturnType<typeof setTimeout>;
  /** The pause is for slow mode, which does not apply to erasures. */
  #isSlowed = false;

  constructor(context: LaneContext) {
    this.#context = context;
  }

  stop(): void {
    clearTimeout(this.#pause);
  }

  pump(): void {
    const { link } = this.#context.connection;
    if (!link || this.#busy || this.#context.isHeld()) return;
    if (this.#pause !== undefined) return this.#sendErasure(link);
    if (this.#inFlight === 0) this.#cursor = { rest: this.items.values() };
    const cursor = this.#cursor;
    // The size check keeps the iterator from ending: it must still see items that are added later.
    while (cursor && this.#inFlight < Math.min(this.#context.pipeline, this.items.size)) {
      const item = cursor.next && this.items.has(cursor.next) ? cursor.next : cursor.rest.next().value;
      cursor.next = item;
      if (!item?.stored || item.cancelling) return;
      if (needsKey(item)) return void this.#renewKey(item, link);
      // The edge reads before it commits an edit, reaction or erasure, so a later command could overtake it.
      if (this.#inFlight > 0 && (item.entry.method !== "publish" || this.#last?.entry.method !== "publish")) return;
      cursor.next = undefined;
      this.#send(item, link);
    }
  }

  #sendErasure(link: Link): void {
    if (!this.#isSlowed || this.#inFlight > 0) return;
    const item = [...this.items].find(({ entry }) => entry.method === "erase" && entry.params.expect_seq === undefined);
    if (!item?.stored || item.cancelling) return;
    if (needsKey(item)) void this.#renewKey(item, link);
    else this.#send(item, link);
  }

  #send(item: Item, link: Link): void {
    const { method, params, key, epoch, cluster } = item.entry;
    this.#inFlight++;
    this.#last = item;
    item.attempts++;
    const keyed = { cluster, ...params, key, ...(item.toHeadOn === link && { seq: undefined }) };
    link.send<Committed>(method, withEpoch(method, keyed, link.checksConditions ? epoch : undefined), (outcome) => {
      this.#inFlight--;
      if (!(outcome instanceof TigerChatError)) {
        this.#failures = 0;
        return this.#context.finish(item, outcome);
      }
      if (isError(outcome, "key_too_old") || isError(outcome, "key_from_future")) item.refused = outcome;
      else if (!isTemporary(outcome)) return this.#context.finish(item, outcome);
      else if (link === this.#context.connection.link) this.#onDelayed(item, outcome);
      this.#cursor = undefined;
      this.pump();
    });
  }

  #onDelayed(item: Item, error: TigerChatError): void {
    const delay = retryDelay(error, this.#failures++);
    if (NOT_ADMITTED.some((name) => isError(error, name))) item.attempts--;
    this.#wait(delay, item.entry.method === "publish" && isError(error, "slow_mode"));
    this.#context.onWait(item, error, delay);
  }

  #wait(delay: number, isSlowed = false): void {
    this.#isSlowed = isSlowed;
    if (this.items.size === 0) return;
    this.#pause ??= setTimeout(() => {
      this.#pause = undefined;
      this.pump();
    }, delay);
  }

  /** Gives the item its first key, or a new one if it is certain that the old one was never committed. */
  async #renewKey(item: Item, link: Link): Promise<void> {
    const { connection, finish } = this.#context;
    this.#busy = true;
    try {
      const found = item.refused ? await this.#search(item, item.refused, link) : "absent";
      if (found === "unknown") finish(item, item.refused!);
      else if (found !== "absent") finish(item, found);
      else if (item.refused && item.rekeys >= REKEYS_MAX) finish(item, item.refused);
      else if (connection.link) await this.#swapKey(item, link);
    } catch (error) {
      // A timeout or a failed store may pass, and retention or a recovery only interrupts a search. Other refusals stay.
      const isInterrupted = isError(error, "position_gone") || isError(error, "position_ahead");
      if (error instanceof ClientError || isInterrupted) this.#wait(backoff(this.#failures++));
      else finish(item, item.refused ?? (error as ServerError));
    }
    this.#busy = false;
    this.pump();
  }

  async #search({ entry }: Item, refusal: ServerError, link: Link): Promise<Committed | "absent" | "unknown"> {
    if (refusal.details.committed === false) return "absent";
    const { room } = entry.params;
    const history = (options: object): Promise<HistoryPage> => this.#context.calls.call("history", { ...options, room });
    return searchKey(history, entry.key!, link.session!.user, entry.params.epoch ?? entry.epoch);
  }

  async #swapKey(item: Item, link: Link): Promise<void> {
    // A fresh key was refused too, so the estimate of the server's time is wrong, as after a device's sleep.
    if (item.refused && item.rekeys++ % 2 === 1) return link.drop("must read the server's time again");
    const key = await this.#context.swapKey(item.entry);
    if (item.cancelling && key === undefined) return;
    // Another tab has finished the entry with the refused key, or so long ago that its key is forgotten.
    if (key === undefined || key === item.entry.key) {
      return this.#context.finish(item, item.refused ?? new ClientError("outcome_unknown", "another tab has sent or cancelled this"));
    }
    item.entry.key = key;
    item.refused = undefined;
  }
}
