import { actingUser, Api, type CallOptions, content, only } from "./api.js";
import { watchBadges } from "./badges.js";
import { Calls, closedError, snapshot, timeoutError } from "./calls.js";
import { verifyEvent } from "./chain.js";
import { Connection, type ConnectionOptions, type ConnectionState, type Login } from "./connection.js";
import { Emitter } from "./emitter.js";
import { ClientError } from "./errors.js";
import { Feed } from "./feed.js";
import { Outbox, type OutboxChange, type OutboxWait } from "./outbox/outbox.js";
import { memoryStore, type OutboxEntry, type OutboxStore } from "./outbox/store.js";
import type {
  Committed, Conditions, Feature, HistoryOptions, HistoryPage, Method, Params, ProfileChange, PublishOptions, Result, RoomChange, U64Like,
} from "./protocol.js";
import { DEADLINE_MS } from "./retry.js";
import { RoomSubscription, type Subscription } from "./subscription.js";
import type { SubscribeOptions } from "./updates.js";
import { BlockList } from "./views/blocks.js";
import { Inbox, type InboxOptions } from "./views/inbox.js";
import { PresenceView } from "./views/presence.js";
import { Timeline, type TimelineOptions } from "./views/timeline.js";
import { Typing } from "./views/typing.js";

const OUTBOX_LIMIT = 10_000;
const DEFAULT_TENANT = 1;

export interface ClientOptions extends ConnectionOptions {
  /** Where pending messages are kept. By default, in memory only. */
  store?: OutboxStore;
  /** The most entries that the outbox accepts. The default is 10,000. */
  outboxLimit?: number;
  /**
   * How many messages to one room may be unanswered at once. The default, 1, keeps their order in every case. More are
   * faster and keep it across reconnects, but a message that is refused temporarily, as by a rate limit, may be overtaken.
   */
  pipeline?: number;
  /** The time for a call with its retries, by default 30 s. The outbox and the views have no deadline. */
  deadlineMs?: number;
}

export interface ClientEvents {
  state: ConnectionState;
  /** Also reports the entries of an earlier run, which have no promise. */
  outbox: OutboxChange;
  /** An entry of the outbox was refused temporarily, as by slow mode. */
  waiting: OutboxWait;
  /** The user's state in a room of their inbox has changed. */
  room_changed: RoomChange;
  /** The user's blocks may have changed. */
  blocks_changed: void;
  /** This client's `userSet` has changed the profile of this user. */
  user_set: string;
}

/** A user's connection to a cluster. It connects at once, and reconnects until it is closed. */
export class Client extends Api {
  /** The live list of the users whom this user has blocked. */
  readonly blockList: BlockList = new BlockList(this);
  readonly #events = new Emitter<ClientEvents>();
  readonly #connection: Connection;
  readonly #calls: Calls;
  readonly #outbox: Outbox;
  readonly #feeds = new Map<string, Feed>();
  readonly #deadlineMs: number;
  /** The tenant's id, if chains are verified. */
  readonly #tenant: number | undefined;
  #storeClosed?: Promise<void>;

  constructor(options: ClientOptions) {
    super();
    const { verify, store = memoryStore(), outboxLimit = OUTBOX_LIMIT, pipeline = 1, deadlineMs = DEADLINE_MS } = options;
    this.#tenant = verify === true ? DEFAULT_TENANT : verify ? verify.tenant : undefined;
    for (const [name, value] of Object.entries({ outboxLimit, pipeline, deadlineMs, tenant: verify ? this.#tenant : 1 })) {
      if (!(value! >= 1 && value! < 2 ** 31)) throw new ClientError("invalid_argument", `${name} must be a positive number below 2^31`);
    }
    if (!options.token) throw new ClientError("invalid_argument", "token must be a string or a function");
    if (verify && !globalThis.crypto?.subtle) throw new ClientError("invalid_argument", "verify needs a page on HTTPS or localhost");
    actingUser(options);
    this.#deadlineMs = deadlineMs;
    this.#connection = new Connection(options);
    this.#calls = new Calls(this.#connection, deadlineMs);
    const onChange = (change: OutboxChange): void => this.#events.emit("outbox", change);
    const onWait = (wait: OutboxWait): void => this.#events.emit("waiting", wait);
    this.#outbox = new Outbox(this.#connection, this.#calls, { store, limit: outboxLimit, pipeline, onChange, onWait });
    this.#connection.on("state", (state) => this.#onState(state));
    this.#connection.on("push", (push) => {
      if (push.blocks_changed) this.#events.emit("blocks_changed", undefined);
      this.#feeds.get(push.room ?? "")?.onPush(push);
    });
    watchBadges(this.#connection, (change) => this.#events.emit("room_changed", change));
  }

  get state(): ConnectionState {
    return this.#connection.state;
  }

  /** It is known from the first connection on. */
  get user(): string | undefined {
    return this.#connection.user;
  }

  /** What the server of the current or last connection can do. It is empty before the first, and for an older server. */
  get features(): readonly Feature[] {
    return this.#connection.features;
  }

  /** @internal For `tigerchat/search`. */
  get login(): Login | undefined {
    return this.#connection.login;
  }

  /** The outbox's entries, oldest first, without read markers. */
  get pending(): OutboxEntry[] {
    return this.#outbox.entries;
  }

  /** Adds a listener, and returns a function that removes it. */
  on<Name extends keyof ClientEvents>(name: Name, listener: (value: ClientEvents[Name]) => void): () => void {
    return this.#events.on(name, listener);
  }

  /**
   * Sends a message through the outbox, and resolves when it is committed, however long that takes. `onQueued` is
   * called when it is in the store.
   */
  publish(room: string, body: unknown, options: PublishOptions & { onQueued?: (entry: OutboxEntry) => void } = {}): Promise<Committed> {
    const { parent, mentions, expect_seq, epoch, attachments, onQueued } = options;
    return this.#outbox.add("publish", { room, ...content(body, attachments), parent, mentions, expect_seq, epoch }, { onQueued });
  }

  /** Takes the entry with this id out of the outbox. Returns false, and leaves it there, if it may have been committed. */
  cancel(id: string): Promise<boolean> {
    return this.#outbox.cancel(id);
  }

  /** Moves the read marker through the outbox. Without `seq` it moves to the head or, while offline, to the last head received. */
  override async read(room: string, seq?: U64Like, conditions?: Pick<Conditions, "epoch">): Promise<Result<"read">> {
    const { link, heads, user } = this.#connection;
    const seen = seq ?? heads.get(room);
    if (seq !== undefined || Number(seen) > 0) {
      return this.#outbox.add("read", { room, seq: seen, ...only(conditions) }, { toHeadOn: seq === undefined ? link : undefined });
    }
    if (link || user === undefined) return super.read(room, seq, conditions);
    // The user has seen nothing of the room, so the marker stays.
    const { op, shard, read = "0", unread = 0 } = await this.roomInfo(room);
    return { op, shard, room, seq: read, unread };
  }

  override async userSet(change: ProfileChange): Promise<Result<"user_set">> {
    const result = await super.userSet(change);
    this.#events.emit("user_set", change.user ?? this.user!);
    return result;
  }

  /** The current messages of a room or thread. Like the other views, it does nothing until it is watched. */
  timeline(room: string, options: TimelineOptions = {}): Timeline {
    return new Timeline(this, this.#connection, room, options);
  }

  inbox(options: InboxOptions = {}): Inbox {
    return new Inbox(this, options);
  }

  presenceView(room: string): PresenceView {
    return new PresenceView(this, room);
  }

  typing(room: string): Typing {
    return new Typing(this, room);
  }

  /** Resolves when the outbox is empty, including what an earlier run has left in the store. */
  flush(): Promise<void> {
    return this.#outbox.flush();
  }

  /** Subscribes to a room. Any number of subscriptions can share a room. */
  async subscribe(room: string, options: SubscribeOptions = {}): Promise<Subscription> {
    if (options.since && !/^\d+$/.test(String(options.since.seq))) throw new ClientError("invalid_argument", "since.seq must be a whole number");
    const { signal, ...rest } = options;
    signal?.throwIfAborted();
    if (this.state.status === "closed") throw closedError(this.state.error);
    const copy = { ...snapshot(rest), signal };
    if (copy.presence === "none") delete copy.presence;
    // The chain covers every entry.
    if (this.#tenant !== undefined) delete copy.reactions;
    const feed: Feed = this.#feeds.get(room) ?? new Feed(this.#connection, room, () => this.#feeds.get(room) === feed && this.#feeds.delete(room));
    this.#feeds.set(room, feed);
    const subscription = new RoomSubscription(feed, this.#connection.epochs, room, copy, this.#tenant);
    const timer = setTimeout(() => subscription.fail(timeoutError("subscribe", this.#connection)), this.#deadlineMs);
    await subscription.started.finally(() => clearTimeout(timer));
    signal?.throwIfAborted();
    return subscription;
  }

  /** Tells a room's current subscribers something that is not stored, such as typing. It is sent at most once, and only while subscribed. */
  async signal(room: string, body: unknown): Promise<void> {
    if (!this.#connection.link) throw new ClientError("connection_lost", "a signal needs a connection");
    await this.call("signal", { room, body });
  }

  /** With `verify`, in a page of a whole room without `current`, each entry is verified whose predecessor is in the page. */
  override async history(room: string, options: HistoryOptions = {}): Promise<HistoryPage> {
    const page = await super.history(room, options);
    const tenant = this.#tenant;
    if (tenant !== undefined && !options.current && options.thread === undefined) {
      const chains = new Map(page.messages.map((event) => [Number(event.seq), event.chain]));
      await Promise.all(page.messages.map((event) => verifyEvent(tenant, room, event, chains.get(Number(event.seq) - 1))));
    }
    return page;
  }

  call<M extends Method>(method: M, params: Params<M>, options?: CallOptions): Promise<Result<M>> {
    return this.#calls.call(method, params, options);
  }

  /** Disconnects at once. Pending messages stay in the store, and their promises reject: call `flush` first to wait for them. */
  async close(): Promise<void> {
    this.#connection.close();
    await this.#storeClosed;
  }

  protected write<M extends "edit" | "react" | "erase">(method: M, params: Params<M>): Promise<Committed> {
    return this.#outbox.add(method, params);
  }

  #onState(state: ConnectionState): void {
    for (const feed of this.#feeds.values()) feed.onStateChange();
    // A store that fails to close has lost nothing, and the client may have closed by itself, with no caller to tell.
    if (state.status === "closed") this.#storeClosed = this.#outbox.closeStore().catch(() => {});
    this.#events.emit("state", state);
  }
}
