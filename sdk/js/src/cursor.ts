// One subscription's position in a room, and what each entry or refusal means for it. It does no IO.
import { isError, type TigerChatError, refusal } from "./errors.js";
import { Kind, type RoomEvent, type Session, type U64 } from "./protocol.js";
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

/** The entry that an erasure names. */
export function erasedSeq(event: RoomEvent): U64 | undefined {
  return event.kind === Kind.erasure ? (event.body as { erased?: U64 } | undefined)?.erased : undefined;
}

export class Cursor {
  readonly options: SubscribeOptions;
  readonly events: CursorEvents;
  readonly thread?: string;
  /** The last entry that was forwarded or filtered out. */
  seq?: bigint;
  epoch?: string;
  cluster?: string;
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
  }

  /** The members of `subscribe` that name this position. */
  start({ cluster, recoveries }: Session): object {
    if (this.seq === undefined) return { last: this.options.last };
    // The edge checks a position that may be from before a recovery.
    const origin = recoveries && cluster !== this.cluster ? { cluster: this.cluster, chain: this.#chain } : {};
    return { since: { seq: String(this.#skipTo ?? this.seq), epoch: this.epoch, ...origin } };
  }

  /** `start` is for a cursor without a position. */
  attach(cluster: string, epoch: U64, start: bigint): void {
    this.cluster = cluster;
    this.epoch = epoch;
    this.seq ??= start;
    this.events.attached({ seq: String(this.seq), epoch, cluster });
    if (this.#skipTo !== undefined) this.#jump("retention", this.#skipTo + 1n);
  }

  /** With `isFiltered`, the edge sends only this cursor's thread. */
  onEvent(event: RoomEvent, seq: bigint, isFiltered: boolean): void {
    if (seq <= this.seq!) return;
    this.#moveTo(seq, event.chain);
    if (isFiltered || this.#follows(event)) this.events.update({ type: "event", event });
  }

  onLive(head: bigint): void {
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
      return first < 1n || first > (this.#skipTo ?? this.seq ?? 0n) ? this.events.failed(error) : this.#jump("retracted", first);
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
    this.events.update({ type: "discontinuity", reason, first: String(first) });
  }

  #moveTo(seq: bigint, chain?: string): void {
    this.seq = seq;
    this.#chain = chain;
    this.#skipTo = undefined;
  }
}
