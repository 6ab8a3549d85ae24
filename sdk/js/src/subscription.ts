// The application's side of a subscription: a bounded queue of updates, verified as they are taken.
import { verifyEvent } from "./chain.js";
import { Cursor } from "./cursor.js";
import type { Epochs } from "./rooms/epochs.js";
import type { TigerChatError } from "./errors.js";
import type { Feed } from "./feed.js";
import type { U64 } from "./protocol.js";
import type { Position, SubscribeOptions, Update } from "./updates.js";

/** With this many updates untaken, the subscription pauses. It resumes when a quarter is left. */
const QUEUE_MAX = 1024;

/**
 * "presence" stands for the list at the time when it is taken, so that changes are coalesced. "recovered" marks the
 * place from which positions belong to another cluster id.
 */
type Queued = Update | "presence" | { type: "recovered"; cluster: string };

/**
 * A room's updates, for `for await`. Entries arrive in order, each once, across reconnects. The loop throws if the
 * subscription ends, as when the user is removed from the room. Leaving the loop unsubscribes.
 */
export interface Subscription extends AsyncIterable<Update> {
  readonly room: string;
  /** The position of the last entry or summary that the loop has received, or else where the subscription started. */
  readonly position: Position;
  /** Unsubscribes, and ends the loop without an error. */
  close(): void;
}

export class RoomSubscription implements Subscription {
  readonly room: string;
  position: Position;
  /** Resolves when there is something to iterate, and rejects if the subscription is refused before that. */
  readonly started: Promise<void>;
  readonly #feed: Feed;
  readonly #cursor: Cursor;
  readonly #stopListening: () => void;
  readonly #tenant: number | undefined;
  /** The cursor's `uncounted` after each queued update, unless it is zero. */
  readonly #uncounted = new WeakMap<Update, number>();
  #queue: Queued[] = [];
  #hasPresence = false;
  #end?: { error: TigerChatError | undefined };
  #waiters: (() => void)[] = [];
  #start!: (error?: TigerChatError) => void;

  constructor(feed: Feed, epochs: Epochs, room: string, options: SubscribeOptions, tenant: number | undefined) {
    this.room = room;
    this.position = options.since ?? { seq: 0 };
    this.#tenant = options.thread === undefined ? tenant : undefined;
    this.started = new Promise((resolve, reject) => (this.#start = (error) => (error ? reject(error) : resolve())));
    const abort = (): void => this.close();
    options.signal?.addEventListener("abort", abort);
    this.#stopListening = () => options.signal?.removeEventListener("abort", abort);
    this.#feed = feed;
    let isFirst = true;
    this.#cursor = new Cursor(options, {
      update: (update) => {
        if (this.#cursor.uncounted > 0) this.#uncounted.set(update, this.#cursor.uncounted);
        this.#push(update);
      },
      presenceChanged: () => {
        if (!this.#hasPresence) this.#push("presence");
        this.#hasPresence = true;
      },
      attached: (position) => {
        if (isFirst) this.position = { ...position, ...(options.since && this.position), epoch: position.epoch };
        isFirst = false;
        if (position.cluster !== this.position.cluster) this.#push({ type: "recovered", cluster: position.cluster });
        this.#start();
      },
      failed: (error) => this.fail(error),
      gone: (epoch) => epochs.forget(room, epoch),
    });
    feed.add(this.#cursor);
  }

  close(): void {
    this.#queue = [];
    this.#end = { error: undefined };
    this.fail();
  }

  setBackground(background: boolean): void {
    this.#feed.setBackground(this.#cursor, background);
  }

  /** Ends the subscription. The loop first receives what is queued, and then the error if there is one. */
  fail(error?: TigerChatError): void {
    this.#end ??= { error };
    this.#start(error);
    this.#stopListening();
    this.#feed.remove(this.#cursor);
    this.#wake();
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Update, void> {
    try {
      for (;;) {
        const next = this.#queue.shift();
        if (this.#queue.length <= QUEUE_MAX / 4 && next) this.#feed.setPaused(this.#cursor, false);
        if (next === "presence") {
          this.#hasPresence = false;
          yield { type: "presence", ...this.#feed.presence.current };
        } else if (next?.type === "recovered") {
          this.position = { ...this.position, cluster: next.cluster };
        } else if (next) {
          if (next.type === "event") await this.#advance(next);
          if (next.type === "summary") this.#moveTo(next, next.seq, next.seq === this.position.seq ? this.position.chain : undefined);
          if (next.type === "discontinuity" && "first" in next) this.#moveTo(next, String(BigInt(next.first) - 1n));
          yield next;
        } else if (this.#end) {
          if (this.#end.error) throw this.#end.error;
          return;
        } else {
          await new Promise<void>((resolve) => this.#waiters.push(resolve));
        }
      }
    } finally {
      this.close();
    }
  }

  async #advance(update: Update & { type: "event" }): Promise<void> {
    const { event } = update;
    if (this.#tenant !== undefined) await verifyEvent(this.#tenant, this.room, event, this.position.chain);
    this.#moveTo(update, event.seq, event.chain);
  }

  #moveTo(update: Update, seq: U64, chain?: string): void {
    const { epoch, cluster } = this.position;
    const uncounted = this.#uncounted.get(update);
    this.position = { seq, epoch, chain, cluster, ...(uncounted && { uncounted }) };
  }

  #push(update: Queued): void {
    if (this.#end) return;
    this.#queue.push(update);
    this.#start();
    if (this.#queue.length >= QUEUE_MAX) this.#feed.setPaused(this.#cursor, true);
    this.#wake();
  }

  #wake(): void {
    for (const wake of this.#waiters.splice(0)) wake();
  }
}
