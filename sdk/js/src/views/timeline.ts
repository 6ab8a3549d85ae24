// The IO of a timeline: pages, a subscription and the outbox, applied to its state one at a time.
import type { Client } from "../client.js";
import type { Connection } from "../connection.js";
import { ClientError, isError, refusal } from "../errors.js";
import type { OutboxEntry } from "../outbox/store.js";
import type { HistoryOptions, HistoryPage, PublishOptions, SendOptions, Summary, U64, U64Like } from "../protocol.js";
import type { Message } from "./message.js";
import { type Side, TimelineState } from "./timeline-state.js";
import { checkSizes, View } from "./view.js";

const PAGE_MAX = 200;

export interface TimelineOptions {
  /** Only the replies to this message. */
  thread?: U64Like;
  /** The messages that are loaded at once: 50 by default, and at most 200. */
  pageSize?: number;
  /** The most committed messages in memory. The default is 1,000. */
  limit?: number;
}

export interface TimelineValue {
  /** Oldest first, in the merged order. Pending and failed messages come last. */
  messages: readonly Message[];
  hasOlder: boolean;
  /** Older pages have pushed the newest messages beyond `limit`. */
  hasNewer: boolean;
}

/** The current messages of a room or thread. */
export class Timeline extends View<TimelineValue> {
  readonly room: string;
  readonly #connection: Connection;
  readonly #thread: U64 | undefined;
  readonly #pageSize: number;
  readonly #state: TimelineState;
  readonly #loading: { [S in Side]?: Promise<void> } = {};
  #signal?: AbortSignal;
  #turn: Promise<unknown> = Promise.resolve();
  #marked?: number;

  constructor(client: Client, connection: Connection, room: string, { thread, pageSize = 50, limit = 1000 }: TimelineOptions) {
    super(client, room);
    checkSizes({ pageSize, limit, thread: Number(thread ?? 1) });
    this.room = room;
    this.#connection = connection;
    this.#thread = thread?.toString();
    this.#pageSize = Math.min(pageSize, limit, PAGE_MAX);
    this.#state = new TimelineState(limit, this.#thread);
  }

  /** Resolves with the message's id when it is in the outbox. Its outcome shows in `messages`. */
  send(body: unknown, options?: SendOptions): Promise<string> {
    return this.#publish(body, { ...options, parent: this.#thread });
  }

  /** Removes a failed message, or a pending one that cannot have been committed. Returns whether it did. */
  async cancel(id: string): Promise<boolean> {
    return this.#discard(id) ? true : this.client.cancel(id);
  }

  /** Sends a failed message again, as a new one. */
  async retry(id: string): Promise<void> {
    const entry = this.#discard(id);
    if (entry?.method !== "publish") return;
    const { body, attachments } = entry.params;
    await this.#publish(body, { ...entry.params, attachments: attachments && (body as SendOptions).attachments });
  }

  /** Moves the room's read marker to the highest `seq` in `messages`. */
  async markRead(): Promise<void> {
    const { epoch, highestSeq: seq } = this.#state;
    if (!seq || seq === this.#marked) return;
    this.#marked = seq;
    try {
      await this.client.read(this.room, String(seq), this.client.features.includes("conditions") ? { epoch } : {});
    } catch (error) {
      this.#marked = undefined;
      throw error;
    }
  }

  loadOlder(): Promise<void> {
    return this.#load("older");
  }

  loadNewer(): Promise<void> {
    return this.#load("newer");
  }

  protected value(): TimelineValue {
    const { messages, more } = this.#state;
    return { messages, hasOlder: more.older, hasNewer: more.newer };
  }

  protected override clear(): void {
    this.#state.clear();
  }

  protected override listen(): (() => void)[] {
    const { client } = this;
    const onState = (): void => {
      this.#state.setUser(this.#connection.user ?? "");
      this.#state.setBlocked(client.blockList.current.users);
      this.changed();
    };
    const onOutbox: TimelineState["onOutbox"] = (change) => {
      if (change.entry.params.room !== this.room) return;
      this.#state.onOutbox(change);
      if ("error" in change && change.error instanceof ClientError && change.error.reason === "cancelled") this.#state.discard(change.entry.id);
      this.changed();
    };
    onState();
    this.#state.setPending(client.pending.filter((entry) => entry.params.room === this.room));
    return [
      client.on("state", onState), client.blockList.watch(onState),
      client.on("outbox", onOutbox), client.on("waiting", (wait) => onOutbox({ type: "waiting", ...wait })),
    ];
  }

  protected async follow(signal: AbortSignal): Promise<void> {
    this.#signal = signal;
    const since = await this.#inTurn(signal, async () => {
      const page = await this.#page(signal, {}, true);
      const { cluster } = this.#connection;
      await this.waitForBlocks(signal);
      this.#marked = undefined;
      this.#state.reset(page);
      if (page.messages.length === 0) await this.#extend(signal, "older", page.from);
      return { seq: page.head, epoch: page.epoch, chain: page.chain, cluster };
    });
    let { link } = this.#connection;
    // A thread follows the whole room too, because the edge's filter omits replies to its replies.
    const subscription = await this.client.subscribe(this.room, { since, reactions: "counts", signal });
    this.ready();
    for await (const update of subscription) {
      // A recovery can also retract a message that was acknowledged, but whose entry has not arrived.
      if (since.cluster !== this.#connection.cluster) throw refusal("cluster_replaced", 14008, "the cluster was replaced");
      // After a deletion or a restore, the loop throws.
      if (update.type === "discontinuity" && "first" in update) return;
      if (update.type === "event") await this.#inTurn(signal, () => this.#repair(signal, this.#state.apply(update.event)));
      if (update.type === "summary") await this.#inTurn(signal, () => this.#applySummary(signal, update));
      if (update.type === "live") this.caughtUp();
      if (update.type === "live" && link !== this.#connection.link) {
        link = this.#connection.link;
        // No entry announces retention.
        await this.#inTurn(signal, async () => this.#state.expire((await this.#read(signal, { limit: 1 })).first));
      }
      // Retention has emptied the window but not the room, so a new message would have no known place.
      if (!this.#state.end("older") && this.#state.more.older) return;
    }
  }

  #publish(body: unknown, { parent, mentions, attachments }: PublishOptions): Promise<string> {
    return new Promise((resolve, reject) => void this.client.publish(this.room, body, { parent, mentions, attachments, onQueued: ({ id }) => resolve(id) }).catch(reject));
  }

  #discard(id: string): OutboxEntry | undefined {
    this.changed();
    return this.#state.discard(id);
  }

  /** No entry is applied during a read. With the connection's floors, a page is thus never older than the state. */
  #inTurn<T>(signal: AbortSignal, work: () => Promise<T>): Promise<T> {
    const result = this.#turn.then(() => {
      signal.throwIfAborted();
      return work();
    });
    const done = (): void => this.changed();
    this.#turn = result.then(done, done);
    return result;
  }

  async #read(signal: AbortSignal, options: HistoryOptions, anyEpoch = false): Promise<HistoryPage> {
    const page = await this.client.call("history", { ...options, room: this.room }, { signal });
    signal.throwIfAborted();
    if (!anyEpoch && page.epoch !== this.#state.epoch) throw refusal("epoch_mismatch", 14002, "the room was replaced");
    return page;
  }

  #page(signal: AbortSignal, position: HistoryOptions, anyEpoch = false): Promise<HistoryPage> {
    return this.#read(signal, { ...position, order: "merged", current: true, thread: this.#thread, limit: this.#pageSize }, anyEpoch);
  }

  async #load(side: Side): Promise<void> {
    const signal = this.#signal;
    if (!signal) return;
    const extend = (): Promise<void> => this.#extend(signal, side, this.#state.end(side)?.[this.#thread ? "thread_seq" : "seq"]);
    try {
      await (this.#loading[side] ??= this.#inTurn(signal, extend).finally(() => delete this.#loading[side]));
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  }

  /** Reads beyond `position` until a page has a message: one may cover only edits and reactions. */
  async #extend(signal: AbortSignal, side: Side, position: U64 | undefined): Promise<void> {
    // An earlier server refuses `after`.
    const isGlobal = this.#state.end("older")?.origin;
    try {
      while (this.#state.more[side]) {
        if (position === undefined) return this.#state.reset(await this.#page(signal, {}));
        const page = await this.#page(signal, side === "older" ? { before: position } : isGlobal ? { after: position } : { from: String(BigInt(position) + 1n) });
        this.#state.extend(side, page);
        if (page.messages.length > 0) return;
        position = side === "older" ? page.from : page.to;
      }
    } catch (error) {
      if (!isError(error, "position_gone")) throw error;
      const page = await this.#page(signal, {});
      if (side === "newer") return this.#state.reset(page);
      this.#state.expire(page.first, true);
    }
  }

  async #applySummary(signal: AbortSignal, { messages, stale = "0" }: Summary): Promise<void> {
    for (const totals of messages) await this.#repair(signal, this.#state.applyTotals(totals));

    // Starting again would lose the pages that the user has scrolled to.
    for (let seq = this.#state.seqAfter(0); seq <= Number(stale); ) {
      const page = await this.#read(signal, { from: String(seq), limit: this.#pageSize, current: true });
      this.#state.refresh(page);
      seq = this.#state.seqAfter(Number(page.to ?? seq));
    }
  }

  async #repair(signal: AbortSignal, stale: U64 | undefined): Promise<void> {
    if (!stale) return;
    const seq = this.#state.has(stale) ? stale : (await this.#read(signal, { from: stale, limit: 1 })).messages[0]?.parent;
    if (seq && this.#state.has(seq)) this.#state.refresh(await this.#read(signal, { from: seq, limit: 1, current: true }));
  }
}
