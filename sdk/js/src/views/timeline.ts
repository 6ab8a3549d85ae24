// The IO of a timeline: pages, a subscription and the outbox, applied to its state one at a time.
import { throwIfAborted } from "../abort.js";
import type { Client } from "../client.js";
import type { Connection } from "../connection.js";
import { ClientError, isError, refusal, type TigerChatError } from "../errors.js";
import type { OutboxEntry } from "../outbox/store.js";
import { type HistoryPage, Kind, type ReadOptions, type RoomEvent, type SendOptions, type U64, type U64Like } from "../protocol.js";
import type { RoomSubscription } from "../subscription.js";
import type { Position } from "../updates.js";
import { HiddenMentions } from "./hidden-mentions.js";
import type { Message } from "./message.js";
import { PAGE_MAX, Pages, type PageSource, type TimelinePosition } from "./pages.js";
import type { TimelineName } from "./recent.js";
import { type Side, TimelineState } from "./timeline-state.js";
import { checkSizes, View } from "./view.js";
import { WindowLoader } from "./window.js";

/** A timeline that has missed more entries reads one page in their place. */
const GAP_MAX = 500;
/** For a read after a push without an op, which has not raised the floor. */
const LATEST: ReadOptions = { consistency: "linearizable" };

export interface TimelineOptions {
  /** Only the replies to this message. */
  thread?: U64Like;
  /** The messages that are loaded at once: 50 by default, and at most 200. */
  pageSize?: number;
  /** The most committed messages in memory. The default is 1,000. */
  limit?: number;
  /** Where the timeline opens. The default is "end". */
  at?: TimelinePosition;
  /** With `false`, a room's timeline lists only messages without a parent. */
  replies?: boolean;
  /** A room's timeline also lists the changes of members and settings. */
  notices?: boolean;
  /** The user cannot see the timeline, so it does not suppress their notifications. */
  background?: boolean;
}

export interface TimelineValue {
  /** Oldest first, in the merged order. Pending and failed messages come last. */
  messages: readonly Message[];
  hasOlder: boolean;
  /** The list does not reach the newest message. */
  hasNewer: boolean;
  /** The `seq` of the first unread message when the timeline opened at, or jumped to, "unread". */
  firstUnread?: U64;
}

function checkPosition(at: TimelinePosition): void {
  if (!/^(end|unread|[1-9]\d*)$/.test(String(at))) throw new ClientError("invalid_argument", 'a position must be a seq, "unread" or "end"');
}

/** The current messages of a room or thread. */
export class Timeline extends View<TimelineValue> {
  readonly room: string;
  readonly #connection: Connection;
  readonly #source: PageSource;
  readonly #name: TimelineName;
  readonly #state: TimelineState;
  readonly #loading: { [S in Side]?: Promise<void> } = {};
  /** It exists while the window is from the server, and follows the room. */
  #window?: WindowLoader;
  #subscription?: RoomSubscription;
  #turn: Promise<unknown> = Promise.resolve();
  /** The position that the window has yet to move to. */
  #target?: TimelinePosition;
  #firstUnread?: U64;
  #marked?: number;
  #isBackground: boolean;
  /** The window has counts from before a change of the user's blocks or markers. */
  #hasOldCounts = false;

  constructor(client: Client, connection: Connection, room: string, options: TimelineOptions) {
    super(client, room);
    const { pageSize = 50, limit = 1000, at = "end", background = false } = options;
    const thread = options.thread?.toString();
    checkSizes({ pageSize, limit, thread: Number(thread ?? 1) });
    checkPosition(at);

    const replies = thread !== undefined || options.replies !== false;
    const notices = thread === undefined && options.notices === true;
    this.room = room;
    this.#connection = connection;
    this.#source = { client, room, thread, replies, notices, pageSize: Math.min(pageSize, limit, PAGE_MAX) };
    this.#name = `timeline ${room} ${thread ?? 0} ${replies} ${notices}`;
    this.#state = new TimelineState(limit, this.#source);
    this.#target = at;
    this.#isBackground = background;
  }

  /** Resolves with the message's id when it is in the outbox. Its outcome shows in `messages`, which move to the end. */
  async send(body: unknown, { mentions, mention_room, attachments }: SendOptions = {}): Promise<string> {
    this.#showEnd();
    return this.client.queue(this.room, body, { parent: this.#source.thread, mentions, mention_room, attachments });
  }

  /** Removes a failed message or change, or a pending one that cannot have been committed. Returns whether it did. */
  cancel(id: string): Promise<boolean> {
    return this.client.cancel(id);
  }

  /** Sends a failed message or change again, as a new one. */
  async retry(id: string): Promise<void> {
    if (this.current.messages.some((message) => message.id === id && message.status === "failed")) this.#showEnd();
    await this.client.retry(id);
  }

  /**
   * Moves the read marker of the room, or only that of the thread, to the highest `seq` in `messages`.
   * Without replies, the marker waits before a mention in a reply until that thread is read.
   */
  async markRead(): Promise<void> {
    const seq = this.#state.readSeq;
    if (!seq || seq === this.#marked) return;

    this.#marked = seq;
    await this.#mark(seq);
  }

  #resumeMarker(): void {
    const { held } = this.#state.hidden;
    // After a failure, the next connection or `markRead` repeats it.
    if (held) this.#mark(held).catch(() => {});
  }

  async #mark(seq: number): Promise<void> {
    const { epoch, cluster, hidden } = this.#state;
    const { client, room, thread, replies } = this.#source;
    const conditions = (): { epoch?: U64; cluster?: string } => (client.features.includes("conditions") ? { epoch, cluster } : { cluster });
    const read = (to: number): Promise<unknown> => client.read(room, String(to), conditions());
    const mayHideMention = !replies && (this.current.cached || client.features.includes("attention")) && hidden.needsCheck;

    try {
      if (thread !== undefined) await client.readThread(room, thread, String(seq), conditions());
      else await (mayHideMention ? hidden.mark(client, room, seq, read) : read(seq));
    } catch (error) {
      this.#marked = undefined;
      // An earlier server has no marker for a thread.
      if (thread === undefined || !isError(error, "unsupported")) throw error;
    }
  }

  /** Replaces the list with the page at this position. Offline, it waits as long as any call. */
  async jumpTo(at: TimelinePosition): Promise<void> {
    checkPosition(at);
    try {
      await this.#moveTo(at);
    } catch (error) {
      if (this.#target === at) this.#target = undefined;
      throw error;
    }
  }

  /** Changes the option `background`. */
  setBackground(background: boolean): void {
    this.#isBackground = background;
    this.#subscription?.setBackground(background || this.client.isBackground);
  }

  loadOlder(): Promise<void> {
    return this.#load("older");
  }

  loadNewer(): Promise<void> {
    return this.#load("newer");
  }

  protected value(): TimelineValue {
    const { messages, more } = this.#state;
    return { messages, hasOlder: more.older, hasNewer: more.newer, ...(this.#firstUnread && { firstUnread: this.#firstUnread }) };
  }

  protected override clear(error?: TigerChatError): void {
    this.#state.clear();
    this.#firstUnread = undefined;
    if (isError(error, "parent_unknown")) this.client.recent.drop(this.#name);
    else this.client.recent.dropRoom(this.room);
  }

  protected override listen(): (() => void)[] {
    const { client } = this;
    const onOutbox: TimelineState["onOutbox"] = (change) => {
      if (change.entry.params.room !== this.room) return;
      this.#state.onOutbox(change);
      this.changed();
    };

    // The block list starts first, so that it has its copy before the timeline has.
    const stopBlocks = client.blockList.watch(() => this.#onBlocks());
    this.#restore();
    this.#showOutbox();
    return [
      client.on("state", ({ status }) => status === "connected" && this.#showOutbox()),
      client.on("failed_changed", () => this.#showOutbox()),
      client.on("logout", () => this.#showOutbox()),
      client.on("outbox", onOutbox),
      client.on("waiting", (wait) => onOutbox({ type: "waiting", ...wait })),
      client.on("background", () => this.setBackground(this.#isBackground)),
      client.on("thread_read", ({ room, thread }) => room === this.room && this.#onThreadRead(thread)),
      // The room's shard can get a block after the list has shown it.
      client.on("blocks_changed", () => this.#recountReactions()),
      stopBlocks,
      client.recent.on("change", () => this.#restore()),
      () => {
        this.#keepCopy();
        this.#window = undefined;
      },
    ];
  }

  protected async follow(signal: AbortSignal): Promise<void> {
    const window = new WindowLoader(new Pages(this.#source, signal), this.#state);
    try {
      let since = await this.#step(window, () => this.#open(window));
      for (;;) {
        const stopped = await this.#receive(window, since);
        if (!stopped) return;

        await this.connected(signal);
        since = await this.#step(window, () => this.#catchUp(window, stopped));
      }
    } finally {
      if (this.#window === window) this.#window = undefined;
    }
  }

  /** Applies the updates of one connection. Returns the position after them, or nothing if the timeline must start again. */
  async #receive(window: WindowLoader, since: Position): Promise<Position | undefined> {
    // A thread follows the whole room too, because the edge's filter omits replies to its replies.
    const reactions = this.#source.notices ? undefined : "counts";
    const subscription = await this.subscribe(window.pages.signal, { since, reactions, background: this.#isBackground || this.client.isBackground });
    if (!subscription) return since;
    this.#subscription = subscription;
    this.setBackground(this.#isBackground);
    this.ready();

    let wasLive = false;
    for await (const update of subscription) {
      this.#checkCluster(since);
      // After a deletion or a restore, the loop throws.
      if (update.type === "discontinuity" && "first" in update) return;
      if (update.type === "event") await this.#step(window, () => this.#apply(window, update.event));
      if (update.type === "summary") await this.#step(window, () => window.applySummary(update));
      if (update.type === "live") {
        if (wasLive) this.#doubtUnreadReplies();
        wasLive = true;
        this.caughtUp();
        this.#resumeMarker();
        await this.#step(window, () => this.#recount(window));
      }
      // Retention has emptied the window but not the room, so a new message would have no known place.
      if (!this.#state.end("older") && this.#state.more.older) return;
    }
    return { ...subscription.position, cluster: since.cluster };
  }

  /** Prepares the window for a new connection, and returns the position to subscribe at. */
  async #catchUp(window: WindowLoader, since: Position): Promise<Position> {
    this.#checkCluster(since);
    const { head, first } = await window.pages.read({ limit: 1 });
    // No entry announces retention.
    this.#state.expire(first);
    if (this.#target !== undefined || Number(head) - Number(since.seq) > GAP_MAX) return this.#open(window);

    this.#doubtUnreadReplies();
    return since;
  }

  /** A subscription that was interrupted may have missed the marker of a thread. */
  #doubtUnreadReplies(): void {
    this.#hasOldCounts ||= this.#state.messages.some((message) => message.unreadReplies);
  }

  async #apply(window: WindowLoader, event: RoomEvent): Promise<void> {
    const isReply = event.kind === Kind.message && event.parent !== undefined && this.#state.has(event.parent);
    if (isReply) this.#state.isMember ??= await window.pages.hasThreadMarkers();
    await window.repair(this.#state.apply(event));
    if (event.kind === Kind.erasure) this.#resumeMarker();

    const isOwnMembership = event.kind === Kind.member && (event.body as { user?: string } | undefined)?.user === this.client.user;
    if (!isOwnMembership) return;
    this.#state.isMember = undefined;
    this.#doubtUnreadReplies();
    await this.#recount(window);
  }

  /** A recovery can also retract a message that was acknowledged, but whose entry has not arrived. */
  #checkCluster({ cluster }: Position): void {
    if (cluster !== this.#connection.cluster) throw refusal("cluster_replaced", 14008, "the cluster was replaced");
  }

  /** Reads the page at the target, or else where the window is. Returns the position of that page. */
  async #open(window: WindowLoader): Promise<Position> {
    const at = this.#target ?? this.#state.middle ?? "end";
    const page = await window.pages.open(at);
    const { cluster } = this.#connection;
    await this.waitForBlocks(window.pages.signal);
    throwIfAborted(window.pages.signal);

    if (page.epoch !== (this.client.recent.windowOf(this.room)?.epoch ?? page.epoch)) this.client.recent.dropRoom(this.room);
    // A marker that waits for a copy's messages must not reach those of another history.
    if (cluster !== (this.#state.cluster ?? cluster)) this.#state.hidden = new HiddenMentions();
    this.#state.cluster = cluster;
    if (this.#target === at) this.#target = undefined;
    if (at === "unread") this.#firstUnread = this.#findUnread(page);
    this.#marked = undefined;
    this.#window = window;
    await window.replace(page);
    return { seq: page.head, epoch: page.epoch, chain: page.chain, cluster };
  }

  #findUnread({ messages, read }: HistoryPage): U64 | undefined {
    return messages.find((event) => Number(event.seq) > Number(read) && this.#state.countsAsUnread(event))?.seq;
  }

  #moveTo(at: TimelinePosition): Promise<void> {
    this.#target = at;
    return this.#ifFollowing(async (window) => this.#target !== undefined && this.#open(window));
  }

  #showEnd(): void {
    // If the read fails, the target stays for the next connection.
    if (this.#state.more.newer || this.#target !== undefined) this.#moveTo("end").catch(() => {});
  }

  #load(side: Side): Promise<void> {
    const extend = (window: WindowLoader): Promise<void> => window.extend(side, this.#state.end(side)?.[this.#source.thread ? "thread_seq" : "seq"]);
    return (this.#loading[side] ??= this.#ifFollowing(extend).finally(() => delete this.#loading[side]));
  }

  #showOutbox(): void {
    const { user = "", pending, failed, features } = this.client;
    const isInRoom = (entry: OutboxEntry): boolean => entry.params.room === this.room;
    this.#state.user = user;
    this.#state.features = features;
    this.#state.setOutbox(pending.filter(isInRoom), failed.filter(({ entry }) => isInRoom(entry)));
    this.changed();
  }

  #onBlocks(): void {
    if (!this.#state.setBlocked(this.client.blockList.current.users)) return;
    this.changed();
    this.#recountReactions();
  }

  #recountReactions(): void {
    if (!this.#window || !this.client.features.includes("accounts")) return;

    this.#hasOldCounts = true;
    // If the read fails, the next connection repeats it.
    this.#ifFollowing((window) => this.#recount(window)).catch(() => {});
  }

  async #recount(window: WindowLoader): Promise<void> {
    if (!this.#hasOldCounts) return;
    this.#hasOldCounts = false;
    try {
      await window.refresh(this.#state.highestSeq, LATEST);
    } catch (error) {
      this.#hasOldCounts = true;
      throw error;
    }
  }

  /** The count that comes with a marker has no place among the room's entries, so the thread's message is read again. */
  #onThreadRead(thread: U64): void {
    this.#resumeMarker();
    this.#ifFollowing(async (window) => this.#state.has(thread) && window.repair(thread, LATEST)).catch(() => (this.#hasOldCounts = true));
  }

  /** Shows the client's copy until the first page has arrived. */
  #restore(): void {
    // The block list notifies its listeners later, and a blocked message must never show unmarked.
    this.#onBlocks();
    if (this.#window || !this.mayShowCopy) return;
    const copy = this.client.recent.get(this.#name);
    const at = String(this.#target ?? "end");
    // Offline, any part of the room is better than none.
    const fits = at === "end" || at === "unread" ? !copy?.newer || !this.#connection.link : copy?.rows.some(({ message }) => message.seq === at);
    const isShown = Boolean(copy && fits && copy.epoch === (this.#connection.epochs.get(this.room) ?? copy.epoch));

    if (isShown) this.#state.restore(copy!);
    else if (this.current.cached) this.#state.clear();
    this.showsCopy(isShown);
  }

  #keepCopy(): void {
    if (this.#window) this.client.recent.put(this.#name, this.#state.copy(this.#source.pageSize), this.room);
  }

  /** Runs a step for the application, unless the timeline has no window when its turn comes. */
  #ifFollowing(work: (window: WindowLoader) => Promise<unknown>): Promise<void> {
    return this.#inTurn(async () => {
      const window = this.#window;
      try {
        if (window) await work(window);
      } catch (error) {
        if (!window!.pages.signal.aborted) throw error;
      }
    });
  }

  #step<T>({ pages }: WindowLoader, work: () => Promise<T>): Promise<T> {
    return this.#inTurn(() => {
      throwIfAborted(pages.signal);
      return work();
    });
  }

  /** No entry is applied during a read. With the connection's floors, a page is thus never older than the state. */
  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#turn.then(work);
    const done = (): void => {
      this.#keepCopy();
      this.changed();
    };
    this.#turn = result.then(done, done);
    return result;
  }
}
