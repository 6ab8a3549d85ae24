// The reads of a timeline: the page at a position, with the entries that the timeline lists.
import { throwIfAborted } from "../abort.js";
import type { Client } from "../client.js";
import { isError, refusal } from "../errors.js";
import type { HistoryOptions, HistoryPage, RoomEvent, U64 } from "../protocol.js";
import { isListed, noticeOf, type Selection } from "./message.js";

export const PAGE_MAX = 200;
/** The most reads for the notices of one page, whose messages may have a wave of reactions between them. */
const NOTICE_READS_MAX = 10;

/** The `seq` of a message, the first unread message, or the newest messages. */
export type TimelinePosition = "unread" | "end" | number | (U64 & {});

export interface PageSource extends Selection {
  client: Client;
  room: string;
  pageSize: number;
}

/** The pages of one run of a timeline. All have the epoch of the first. */
export class Pages {
  readonly signal: AbortSignal;
  readonly #source: PageSource;
  #epoch?: U64;

  constructor(source: PageSource, signal: AbortSignal) {
    this.#source = source;
    this.signal = signal;
  }

  /** Reads the room's history, whatever the timeline lists. */
  async read(options: HistoryOptions): Promise<HistoryPage> {
    const { client, room } = this.#source;
    const page = await client.call("history", { ...options, room }, { signal: this.signal });
    throwIfAborted(this.signal);
    if (page.epoch !== (this.#epoch ??= page.epoch)) throw refusal("epoch_mismatch", 14002, "the room was replaced");
    return page;
  }

  async page(position: HistoryOptions): Promise<HistoryPage> {
    const { thread, replies, notices, pageSize } = this.#source;
    const filter = !replies && (await this.#hasAttention()) ? { replies } : {};
    const page = await this.read({ ...position, ...filter, order: "merged", current: true, thread, limit: pageSize });

    // An earlier server cannot leave out replies.
    const messages = page.messages.filter(({ parent }) => replies || parent === undefined);
    return { ...page, messages: notices ? [...messages, ...(await this.#notices(page))].sort(inMergedOrder) : messages };
  }

  /** A position that the room does not have gives the nearest page. */
  async open(at: TimelinePosition): Promise<HistoryPage> {
    if (at === "end") return this.page({});
    if (at === "unread") return this.#openUnread();

    const { thread } = this.#source;
    try {
      if (thread === undefined) return await this.page({ around: String(at) });
      const [reply] = (await this.read({ from: String(at), limit: 1 })).messages;
      return await this.page(reply?.parent === thread && reply.thread_seq ? { around: reply.thread_seq } : { since_time: "1" });
    } catch (error) {
      if (isError(error, "position_gone")) return this.page(thread === undefined ? { from: error.details.seq } : { since_time: "1" });
      if (isError(error, "position_ahead")) return this.page({});
      throw error;
    }
  }

  /** Whether the server counts the user's unread replies in this room. */
  async hasThreadMarkers(): Promise<boolean> {
    const { client, room } = this.#source;
    return client.features.includes("attention") && (await client.call("room_info", { room }, { signal: this.signal })).role !== "none";
  }

  async #openUnread(): Promise<HistoryPage> {
    const { client, room, thread } = this.#source;
    if (await this.#hasAttention()) return this.page({ around_unread: true });
    if (thread !== undefined) return this.page({});

    const { read, unread } = await client.call("room_info", { room }, { signal: this.signal });
    return unread ? { ...(await this.open(Number(read) + 1)), read } : this.page({});
  }

  async #hasAttention(): Promise<boolean> {
    const { client } = this.#source;
    // A call waits for a connection, which lists the features.
    if (client.state.status !== "connected") await client.call("ping", {}, { signal: this.signal });
    return client.features.includes("attention");
  }

  /** The notices among the entries that a page of messages covers. */
  async #notices({ from, to }: HistoryPage): Promise<RoomEvent[]> {
    const notices: RoomEvent[] = [];
    let position: HistoryOptions = { from };
    for (let reads = 0; from !== undefined && reads < NOTICE_READS_MAX; reads++) {
      const { messages, newer } = await this.read({ ...position, order: "merged", limit: PAGE_MAX });
      for (const event of messages) {
        if (noticeOf(event) && isListed(this.#source, event)) notices.push(event);
        if (event.seq === to) return notices;
      }

      const last = messages.at(-1);
      if (!newer || !last) break;
      position = following(last.seq, last.origin !== undefined);
    }
    return notices;
  }
}

/** The position of the page after this one. An earlier server refuses `after`, and has no global rooms. */
export function following(position: U64, isGlobal: boolean): HistoryOptions {
  return isGlobal ? { after: position } : { from: String(BigInt(position) + 1n) };
}

function inMergedOrder(first: RoomEvent, second: RoomEvent): number {
  if (first.origin && second.origin) return first.origin.id < second.origin.id ? -1 : 1;
  return Number(first.seq) - Number(second.seq);
}
