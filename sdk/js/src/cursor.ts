// One subscription's position in a room, and what each entry or refusal means for it. It does no IO.
import { isError, type TigerChatError, refusal } from "./errors.js";
import { Kind, type RoomEvent, type Session, type Summary, type U64 } from "./protocol.js";
import type { SubscribeOptions, Update } from "./updates.js";

export interface CursorEvents {
  update(update: Update): void;
  presenceChanged(): void;
  /** The subscription receives the entries after this position. */
  attached(position: { seq: U64; epoch: U64; cluster: string }): void;
  /** The room with this epoch no longer exists. */
  gone(epoch: U64 | undefined): void;
  /** Without an error, the application has closed the client. */
  failed(error?: TigerChatError): void;
}

/** What the edge leaves out of a stream. */
export interface Filter {
  thread: string | undefined;
  /** Set if the stream has summaries. Those to come cover every entry after this one. */
  summarized: bigint | undefined;
}

/** The entry that an erasure names. */
export function erasedSeq(event: RoomEvent): U64 | undefined {
  return event.kind === Kind.erasure ? (event.body as { erased?: U64 } | undefined)?.erased : undefined;
}

export class Cursor {
  readonly options: SubscribeOptions;
  readonly events: CursorEvents;
  readonly thread?: string;
  readonly takesSummaries: boolean;
  /** The last entry that was forwarded or filtered out. */
  seq?: bigint;
  epoch?: string;
  cluster?: string;
  /** The number of entries up to `seq` whose summary is still due. */
  uncounted = 0;
  #chain?: string;
  /** The last expired entry of a room whose epoch is unknown. The room may be replaced before the edge accepts this position. */
  #skipTo?: bigint;

  constructor(options: SubscribeOptions, events: CursorEvents) {
    this.options = options;
    this.events = events;
    const { since, thread } = options;
    this.thread = thread?.toString();
    this.seq = since && BigInt(since.seq);
    this.epoch = since?.epoch?.toString();
    this.cluster = since?.cluster;
    this.#chain = since?.chain;
    this.takesSummaries = options.reactions === "counts";
    if (this.takesSummaries) this.uncounted = Math.min(since?.uncounted ?? 0, Number(this.seq ?? 0));
  }

  /** The entry after which it needs summaries. It must have a position. */
  get counted(): bigint {
    return this.#skipTo ?? this.seq! - BigInt(this.uncounted);
  }

  /** The members of `subscribe` that name this position. */
  start({ cluster, recoveries }: Session): object {
    if (this.seq === undefined) return { last: this.options.last };
    // The edge checks a position that may be from before a recovery.
    const origin = recoveries && cluster !== this.cluster ? { cluster: this.cluster, chain: this.#chain } : {};
    return { since: { seq: String(this.#skipTo ?? this.seq), epoch: this.epoch, ...origin } };
  }

  /** Returns to the position if the room still has entries that were to be skipped. They had expired in an earlier room of its name. */
  cancelWrongSkip(first: U64 | undefined): boolean {
    if (this.#skipTo === undefined || first === undefined || BigInt(first) > this.#skipTo) return false;
    this.#moveTo(this.seq!);
    return true;
  }

  /** `start` is for a cursor without a position. */
  attach(cluster: string, epoch: U64, start: bigint): void {
    this.cluster = cluster;
    this.epoch = epoch;
    this.seq ??= start;
    this.events.attached({ seq: String(this.seq), epoch, cluster });
    if (this.#skipTo !== undefined) this.#jump("retention", this.#skipTo + 1n);
  }

  /** Reports all totals as stale if the stream will not bring a summary that is due. */
  onJoined({ summarized }: Filter): void {
    if (this.uncounted === 0 || (summarized !== undefined && summarized <= this.counted)) return;
    const seq = String(this.seq);
    this.onSummary({ seq, counted: seq, messages: [], members_changed: true, stale: seq });
  }

  onEvent(event: RoomEvent, seq: bigint, filter: Filter): void {
    if (seq <= this.seq!) return;
    const isCounted = seq === this.counted + 1n && event.kind !== Kind.reaction;
    if (filter.summarized !== undefined && !isCounted) this.#leaveOut(seq);
    this.#moveTo(seq, event.chain);
    if (filter.thread !== undefined || this.#follows(event)) this.events.update({ type: "event", event });
  }

  onSummary(summary: Summary): void {
    this.#leaveOut(BigInt(summary.seq));
    this.uncounted = Math.min(this.uncounted, Number(this.seq! - BigInt(summary.counted)));
    this.events.update({ type: "summary", ...summary, seq: String(this.seq), counted: String(this.counted) });
  }

  onLive(head: bigint, filter: Filter): void {
    if (filter.summarized !== undefined) this.#leaveOut(head);
    if (head > this.seq!) this.#moveTo(head);
    this.events.update({ type: "live" });
  }

  onRestored(): void {
    this.events.update({ type: "discontinuity", reason: "restored" });
    this.events.failed(refusal("cluster_replaced", 14008, "the cluster was replaced"));
  }

  /** Moves or fails the cursor. With "wait", it has not changed, and a later attempt may succeed. */
  onRefused(error: TigerChatError): "wait" | void {
    if (isError(error, "cluster_replaced") || isError(error, "position_diverged")) return this.onRestored();
    if (isError(error, "position_retracted")) {
      const first = BigInt(error.details.seq ?? 0);
      // The fork has lost only the retention that this cursor was about to skip.
      if (this.#skipTo !== undefined && first > this.seq!) return this.#moveTo(this.seq!);
      return first < 1n || first > (this.seq ?? 0n) ? this.events.failed(error) : this.#jump("retracted", first);
    }
    if (isError(error, "position_gone")) {
      const first = BigInt(error.details.seq ?? 0);
      // Nothing that was due is gone, so there is nothing to report.
      if (this.seq === undefined || first - 1n <= (this.#skipTo ?? this.seq)) return "wait";
      if (this.epoch !== undefined) return this.#jump("retention", first);
      this.#skipTo = first - 1n;
      this.#chain = undefined;
      return;
    }
    if (isError(error, "position_ahead") && this.#skipTo !== undefined) return this.#moveTo(this.seq!);
    const isGone = isError(error, "room_deleted") || isError(error, "epoch_mismatch") || isError(error, "room_unknown");
    // A new room of the same name may have a lower head, and the edge checks that before the epoch.
    const isReplaced = isError(error, "position_ahead") && this.epoch !== undefined;
    if (isGone || isReplaced) this.events.gone(this.epoch);
    if ((isGone && this.seq !== undefined) || isReplaced) this.events.update({ type: "discontinuity", reason: "deleted" });
    this.events.failed(error);
  }

  /** The edge's filter for a thread. */
  #follows(event: RoomEvent): boolean {
    if (this.thread === undefined) return true;
    if (event.kind === Kind.message) return event.parent === this.thread;
    return Number(erasedSeq(event) ?? event.parent) >= Number(this.thread);
  }

  #jump(reason: "retention" | "retracted", first: bigint): void {
    this.#moveTo(first - 1n);
    this.uncounted = reason === "retention" ? 0 : Math.min(this.uncounted, Number(this.seq));
    this.events.update({ type: "discontinuity", reason, first: String(first) });
  }

  /** Moves past entries that a later summary covers. */
  #leaveOut(seq: bigint): void {
    if (seq <= this.seq!) return;
    this.uncounted += Number(seq - this.seq!);
    this.#moveTo(seq);
  }

  #moveTo(seq: bigint, chain?: string): void {
    this.seq = seq;
    this.#chain = chain;
    this.#skipTo = undefined;
  }
}
