// The server's side of a subscription: keeps it attached at the right position across gaps, pauses and reconnects.
import type { Connection } from "./connection.js";
import { isError, isTemporary, refusal, ServerError, TigerChatError } from "./errors.js";
import type { Link } from "./link.js";
import { PresenceList } from "./presence.js";
import type { Push, RoomEvent, U64 } from "./protocol.js";
import { retryDelay } from "./retry.js";
import type { SubscribeOptions, Update } from "./updates.js";

export interface FeedEvents {
  update(update: Update): void;
  presenceChanged(): void;
  /** The edge has accepted the subscription, after this position. */
  attached(position: { seq: U64; epoch: U64; cluster: string }): void;
  failed(error: TigerChatError): void;
  /** The feed has stopped, and the edge no longer has the subscription. */
  released(): void;
}

export class Feed {
  readonly presence?: PresenceList;
  readonly #connection: Connection;
  readonly #room: string;
  readonly #options: SubscribeOptions;
  readonly #events: FeedEvents;
  /** The last entry that was passed on. */
  #seq?: bigint;
  #epoch?: string;
  #chain?: string;
  #cluster?: string;
  /** The link on which the edge has the subscription, and whether its pushes still count. */
  #attached?: Link;
  #accepting = false;
  /** A command or a retry is pending. */
  #busy = false;
  #paused = true;
  #stopped = false;
  #failures = 0;
  #retryTimer?: ReturnType<typeof setTimeout>;

  constructor(connection: Connection, room: string, options: SubscribeOptions, events: FeedEvents) {
    this.#connection = connection;
    this.#room = room;
    this.#options = options;
    this.#events = events;
    const { since } = options;
    this.#seq = since && BigInt(since.seq);
    this.#epoch = since?.epoch?.toString();
    this.#chain = since?.chain;
    this.#cluster = since?.cluster;
    if (options.presence) this.presence = new PresenceList(room, () => events.presenceChanged());
  }

  get stopped(): boolean {
    return this.#stopped;
  }

  /** While paused, the edge sends nothing: the room's history is the buffer. */
  setPaused(paused: boolean): void {
    if (paused === this.#paused) return;
    this.#paused = paused;
    if (paused) this.#restart();
    else this.#reconcile();
  }

  stop(): void {
    this.#stopped = true;
    this.#restart();
  }

  onStateChange(): void {
    if (this.#retryTimer !== undefined) this.#endWait();
    if (this.#connection.link !== this.#attached) this.#detached();
    this.#reconcile();
  }

  onPush(push: Push): void {
    const link = this.#attached;
    if (!link) return;
    if (push.resync) {
      const wasAccepting = this.#accepting;
      this.#detached();
      if (wasAccepting) this.#onRefused(link, new ServerError({ ...push.resync, seq: push.resync.first }));
      return this.#reconcile();
    }
    if (!this.#accepting) return;
    if (push.event) return this.#onEvent(push.event);
    this.presence?.onPush(link, push);
    if (push.signal) this.#events.update({ type: "signal", ...push.signal });
    if (push.live) this.#onLive(BigInt(push.live.seq));
  }

  #onEvent(event: RoomEvent): void {
    const [seq, last] = [BigInt(event.seq), this.#seq!];
    if (event.epoch !== this.#epoch) return this.#restart();
    if (seq <= last) return;
    if (seq !== last + 1n && this.#options.thread === undefined) return this.#restart();
    this.#moveTo(seq, event.chain);
    this.#events.update({ type: "event", event });
  }

  #onLive(head: bigint): void {
    if (head > this.#seq!) {
      if (this.#options.thread === undefined) return this.#restart();
      this.#moveTo(head);
    }
    this.#events.update({ type: "live" });
  }

  #moveTo(seq: bigint, chain?: string): void {
    this.#seq = seq;
    this.#chain = chain;
  }

  /** Ignores the rest of this subscription's pushes, and subscribes again if the feed is still wanted. */
  #restart(): void {
    this.#accepting = false;
    this.presence?.stop();
    this.#reconcile();
  }

  #detached(): void {
    this.#attached = undefined;
    this.#accepting = false;
    this.presence?.stop();
  }

  /** Takes the next step towards the wanted state, one command at a time. */
  #reconcile(): void {
    const { link } = this.#connection;
    if (this.#stopped && !this.#attached && this.#retryTimer !== undefined) this.#endWait();
    if (this.#busy) return;
    if (this.#attached) {
      if (!this.#accepting && link) this.#unsubscribe(link);
    } else if (this.#stopped) {
      this.#events.released();
    } else if (link && !this.#paused) {
      this.#subscribe(link);
    }
  }

  #subscribe(link: Link): void {
    const { cluster, recoveries } = link.session!;
    if (!recoveries && cluster !== (this.#cluster ?? cluster)) return this.#onRestored();
    // The edge checks a position that may be from before a recovery.
    const origin = recoveries && cluster !== this.#cluster ? { cluster: this.#cluster, chain: this.#chain } : {};
    const { last, thread, presence } = this.#options;
    const start = this.#seq === undefined ? { last } : { since: { seq: String(this.#seq), epoch: this.#epoch, ...origin } };
    const params = { room: this.#room, ...start, thread, presence: presence === "counts" ? presence : undefined };
    this.#busy = true;
    link.send<{ epoch: U64; next: U64 }>("subscribe", params, (reply) => {
      this.#busy = false;
      if (reply instanceof TigerChatError) {
        if (isTemporary(reply)) this.#wait(link, reply);
        else this.#onRefused(link, reply);
      } else {
        this.#attached = link;
        this.#accepting = !this.#paused && !this.#stopped;
        this.#failures = 0;
        this.#cluster = cluster;
        this.#epoch = reply.epoch;
        this.#seq ??= BigInt(reply.next) - 1n;
        this.#events.attached({ seq: String(this.#seq), epoch: reply.epoch, cluster });
      }
      this.#reconcile();
    });
  }

  #unsubscribe(link: Link): void {
    this.#busy = true;
    link.send("unsubscribe", { room: this.#room }, (reply) => {
      this.#busy = false;
      if (reply instanceof TigerChatError && isTemporary(reply)) this.#wait(link, reply);
      else this.#detached();
      this.#reconcile();
    });
  }

  #onRestored(): void {
    this.#events.update({ type: "discontinuity", reason: "restored" });
    this.#events.failed(refusal("cluster_replaced", "the cluster was replaced, or restored from a backup"));
  }

  #onRefused(link: Link, error: TigerChatError): void {
    if (isError(error, "cluster_replaced") || isError(error, "position_diverged")) return this.#onRestored();
    if (isError(error, "position_retracted")) {
      const first = BigInt(error.details.seq ?? 0);
      if (first < 1n || first > (this.#seq ?? 0n)) return this.#events.failed(error);
      this.#moveTo(first - 1n);
      return this.#events.update({ type: "discontinuity", reason: "retracted", first: String(first) });
    }
    if (isError(error, "position_gone")) {
      const first = error.details.seq ?? "0";
      // Nothing that was due is gone, so there is nothing to report.
      if (this.#seq === undefined || BigInt(first) - 1n <= this.#seq) return this.#wait(link, error);
      this.#moveTo(BigInt(first) - 1n);
      return this.#events.update({ type: "discontinuity", reason: "retention", first });
    }
    const isGone = isError(error, "room_deleted") || isError(error, "epoch_mismatch") || isError(error, "room_unknown");
    // A new room of the same name may have a lower head, and the edge checks that before the epoch.
    const isReplaced = isError(error, "position_ahead") && this.#epoch !== undefined;
    if (isGone || isReplaced) this.#connection.epochs.forget(this.#room, this.#epoch);
    if ((isGone && this.#seq !== undefined) || isReplaced) this.#events.update({ type: "discontinuity", reason: "deleted" });
    this.#events.failed(error);
  }

  #wait(link: Link, error: TigerChatError): void {
    if (link !== this.#connection.link) return;
    this.#busy = true;
    this.#retryTimer = setTimeout(() => {
      this.#endWait();
      this.#reconcile();
    }, retryDelay(error, this.#failures++));
  }

  #endWait(): void {
    clearTimeout(this.#retryTimer);
    this.#retryTimer = undefined;
    this.#busy = false;
  }
}
