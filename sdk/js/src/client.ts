import { throwIfAborted } from "./abort.js";
import { actingUser, Api, content, only } from "./api.js";
import { watchBadges } from "./rooms/badges.js";
import { Calls, type ClientCallOptions, closedError, snapshot, timeoutError } from "./calls.js";
import { verifyEvent } from "./chain.js";
import { Connection, type ConnectionOptions, type ConnectionState, type Login } from "./connection.js";
import { Emitter } from "./emitter.js";
import { onVisibilityChange } from "./environment.js";
import { ClientError } from "./errors.js";
import { Feed } from "./feed.js";
import type { FailedEntry } from "./outbox/failures.js";
import { Outbox, type OutboxChange, type OutboxWait } from "./outbox/outbox.js";
import { memoryStore, type OutboxEntry, type OutboxStore } from "./outbox/store.js";
import { isForeign } from "./owner.js";
import type {
  Committed, Conditions, Feature, HistoryOptions, HistoryPage, Method, Params, ProfileChange, PublishOptions, Result, RoomChange, U64, U64Like,
} from "./protocol.js";
import { DEADLINE_MS } from "./retry.js";
import { LOGOUT_KEY, Storage } from "./storage.js";
import { RoomSubscription, type Subscription } from "./subscription.js";
import type { SubscribeOptions } from "./updates.js";
import { BlockList } from "./views/blocks.js";
import { Inbox, type InboxOptions } from "./views/inbox.js";
import { PresenceView } from "./views/presence.js";
import { RecentViews } from "./views/recent.js";
import { refreshCopies } from "./views/refresh.js";
import { Timeline, type TimelineOptions } from "./views/timeline.js";
import { Typing } from "./views/typing.js";

const OUTBOX_LIMIT = 10_000;
const RECENT_VIEWS = 20;
const DEFAULT_TENANT = 1;

export interface ClientOptions extends ConnectionOptions {
  /** Where pending and failed messages are kept and, with `user`, recent views. By default, in memory only. */
  store?: OutboxStore;
  /** The number of timelines whose last page the client keeps, by default 20. With 0 it keeps no inbox either. */
  recentViews?: number;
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
  /** Also reports the entries of an earlier run or another tab, which have no promise. */
  outbox: OutboxChange;
  /** An entry of the outbox was refused temporarily, as by slow mode. */
  waiting: OutboxWait;
  /** The user's state in a room of their inbox has changed. */
  room_changed: RoomChange;
  /** The user's blocks may have changed. */
  blocks_changed: void;
  /** This client's `userSet` has changed the profile of this user. */
  user_set: string;
  /** `failed` is another list. */
  failed_changed: void;
  /** The user has read a thread, on any device, in a room that this client subscribes to. */
  thread_read: { room: string; thread: U64; seq: U64; unread: number };
  /** The server has accepted the token of `setToken`. */
  token_changed: void;
  /** The user has logged out, in this tab or in another that shares the store. */
  logout: void;
  /** @internal `isBackground` may have changed. */
  background: void;
}

function checkToken(token: unknown): void {
  if (!token) throw new ClientError("invalid_argument", "token must be a string or a function");
}

function checkStateOptions({ user, tenant = 0, recentViews = 0 }: ClientOptions): void {
  if (user !== undefined && (typeof user !== "string" || !user)) throw new ClientError("invalid_argument", "user must be a user's name");
  for (const [name, value] of Object.entries({ tenant, recentViews })) {
    if (!Number.isInteger(value) || value < 0) throw new ClientError("invalid_argument", `${name} must be a whole number`);
  }
}

function publishParams(room: string, body: unknown, options: PublishOptions): Params<"publish"> {
  const { parent, mentions, mention_room, expect_seq, epoch, attachments } = options;
  return { room, ...content(body, attachments), parent, mentions, mention_room, expect_seq, epoch };
}

interface MarkerConditions extends Pick<Conditions, "epoch"> {
  /** The cluster id under which `seq` was received. By default, the client uses the one that it knows. */
  cluster?: string;
}

/** A user's connection to a cluster. It connects at once, and reconnects until it is closed. */
export class Client extends Api {
  /** The live list of the users whom this user has blocked. */
  readonly blockList: BlockList = new BlockList(this);
  /** @internal */
  readonly recent: RecentViews;
  readonly #storage: Storage;
  readonly #stopVisibility: () => void;
  readonly #stopRefreshing: () => void;
  readonly #events = new Emitter<ClientEvents>();
  readonly #connection: Connection;
  readonly #calls: Calls;
  readonly #outbox: Outbox;
  readonly #feeds = new Map<string, Feed>();
  readonly #deadlineMs: number;
  /** The tenant's id, if chains are verified. */
  readonly #tenant: number | undefined;
  #storeClosed?: Promise<void>;
  #isBackground = false;

  constructor(options: ClientOptions) {
    super();
    const { verify, store = memoryStore(), outboxLimit = OUTBOX_LIMIT, pipeline = 1, deadlineMs = DEADLINE_MS } = options;
    this.#tenant = verify === true ? (options.tenant ?? DEFAULT_TENANT) : verify ? verify.tenant : undefined;
    for (const [name, value] of Object.entries({ outboxLimit, pipeline, deadlineMs, tenant: verify ? this.#tenant : 1 })) {
      if (!(value! >= 1 && value! < 2 ** 31)) throw new ClientError("invalid_argument", `${name} must be a positive number below 2^31`);
    }
    checkToken(options.token);
    checkStateOptions(options);
    if (verify && !globalThis.crypto?.subtle) throw new ClientError("invalid_argument", "verify needs a page on HTTPS or localhost");
    actingUser(options);

    this.#deadlineMs = deadlineMs;
    this.#connection = new Connection(options);
    const isStored = options.user !== undefined;
    // The loss of a room, if the server reported it before the stored copies have loaded, would leave them in place.
    if (isStored) this.#connection.hold();

    this.#calls = new Calls(this.#connection, deadlineMs);
    this.#storage = new Storage(store);
    this.recent = new RecentViews(this.#storage, this.#connection, { limit: options.recentViews ?? RECENT_VIEWS, isStored });
    this.#outbox = new Outbox(this.#connection, this.#calls, {
      storage: this.#storage, limit: outboxLimit, pipeline,
      onChange: (change) => this.#events.emit("outbox", change),
      onWait: (wait) => this.#events.emit("waiting", wait),
      onFailures: () => this.#events.emit("failed_changed", undefined),
      onLoaded: () => {
        this.recent.update();
        this.#connection.release();
      },
      storedView: (room) => this.recent.windowOf(room),
    });

    this.#stopVisibility = onVisibilityChange(() => this.#events.emit("background", undefined));
    this.#stopRefreshing = refreshCopies(this);
    this.#listen();
  }

  get state(): ConnectionState {
    return this.#connection.state;
  }

  /** Without the option `user`, it is known from the first connection on. */
  get user(): string | undefined {
    return this.#connection.user;
  }

  /** The tenant's id. Without the option `tenant`, it is known from the first connection on. */
  get tenant(): number | undefined {
    return this.#connection.tenant;
  }

  /** The id of the cluster of the current or last connection. A restore or a recovery changes it. */
  get cluster(): string | undefined {
    return this.#connection.cluster;
  }

  /** The WebSocket URL of each edge. */
  get urls(): readonly string[] {
    return this.#connection.urls;
  }

  /** What the server of the current or last connection can do. It is empty before the first, and for an older server. */
  get features(): readonly Feature[] {
    return this.#connection.features;
  }

  /** @internal For `tigerchat/attachments`. */
  get connection(): Connection {
    return this.#connection;
  }

  /** @internal For `tigerchat/search`. */
  get login(): Login | undefined {
    return this.#connection.login;
  }

  /** The outbox's entries, oldest first and without read markers, followed by those that other tabs are sending. */
  get pending(): OutboxEntry[] {
    return this.#outbox.entries;
  }

  /** The refused messages and changes of all rooms, oldest first. Each stays until `retry` or `cancel`. */
  get failed(): readonly FailedEntry[] {
    return this.#outbox.failures.list;
  }

  /** @internal */
  get isBackground(): boolean {
    return this.#isBackground || globalThis.document?.hidden === true;
  }

  /** States that the user cannot see the application, so that no timeline suppresses their notifications. A hidden page needs no call. */
  setBackground(background: boolean): void {
    this.#isBackground = background;
    this.#events.emit("background", undefined);
  }

  /** Renews the login. The outbox and the views stay. A token of another user or tenant closes the client. */
  setToken(token: ClientOptions["token"]): void {
    checkToken(token);
    this.#connection.setToken(token);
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
    return this.#outbox.add("publish", publishParams(room, body, options), { onQueued: options.onQueued });
  }

  /** @internal For a timeline's `send`. */
  queue(room: string, body: unknown, options: PublishOptions): Promise<string> {
    return this.#outbox.queue("publish", publishParams(room, body, options));
  }

  /** Queues a failed entry again, and resolves with its new id when that is in the store. For any other id it does nothing. */
  retry(id: string): Promise<string | undefined> {
    return this.#outbox.retry(id);
  }

  /** Removes a failed or pending entry. Returns false, and leaves it in the outbox, if it may have been committed. */
  cancel(id: string): Promise<boolean> {
    return this.#outbox.cancel(id);
  }

  /** Moves the read marker through the outbox. Without `seq` it moves to the head or, while offline, to the last head received. */
  override read(room: string, seq?: U64Like, conditions?: MarkerConditions): Promise<Result<"read">> {
    return this.#moveMarker({ room, seq, ...only(conditions) }, conditions?.cluster);
  }

  /** Like `read`, for the marker of one thread. */
  override readThread(room: string, thread: U64Like, seq?: U64Like, conditions?: MarkerConditions): Promise<Result<"read">> {
    return this.#moveMarker({ room, thread, seq, ...only(conditions) }, conditions?.cluster);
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
    throwIfAborted(signal);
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
    throwIfAborted(signal);
    return subscription;
  }

  /** Tells a room's current subscribers something that is not stored, such as typing. It is sent at most once, and only while subscribed. */
  async signal(room: string, body: unknown): Promise<void> {
    if (!this.#connection.link) throw new ClientError("connection_lost", "a signal needs a connection");
    await this.call("signal", { room, body });
  }

  /** With `verify`, in a page of a whole room without `current` or `replies: false`, each entry is verified whose predecessor is in the page. */
  override async history(room: string, options: HistoryOptions = {}): Promise<HistoryPage> {
    const page = await super.history(room, options);
    const tenant = this.#tenant;
    if (tenant !== undefined && !options.current && options.replies !== false && options.thread === undefined) {
      const chains = new Map(page.messages.map((event) => [Number(event.seq), event.chain]));
      await Promise.all(page.messages.map((event) => verifyEvent(tenant, room, event, chains.get(Number(event.seq) - 1))));
    }
    return page;
  }

  call<M extends Method>(method: M, params: Params<M>, options?: ClientCallOptions): Promise<Result<M>> {
    return this.#calls.call(method, params, options);
  }

  /** Disconnects at once. Pending messages stay in the store, and their promises reject: call `flush` first to wait for them. */
  async close(): Promise<void> {
    this.#connection.close();
    await this.#storeClosed;
  }

  /** Closes the client, and removes the user's pending messages, failed messages and recent views from memory and from the store. */
  logout(): Promise<void> {
    return this.#logout(true);
  }

  protected write<M extends "edit" | "react" | "erase">(method: M, params: Params<M>): Promise<Committed> {
    return this.#outbox.add(method, params);
  }

  async #moveMarker(params: Params<"read">, cluster?: string): Promise<Result<"read">> {
    const { link, heads, login } = this.#connection;
    const { room, seq, thread } = params;
    const seen = seq ?? heads.get(room);
    if (seq !== undefined || Number(seen) > 0) {
      return this.#outbox.add("read", { ...params, seq: seen }, { cluster, toHeadOn: seq === undefined ? link : undefined });
    }
    if (link || !login) return this.call("read", params);

    // The user has seen nothing of the room, so the marker stays. A thread's own message precedes all of its replies.
    if (thread !== undefined) return this.call("read", { ...params, seq: thread });
    const { op, shard, read = "0", unread = 0 } = await this.roomInfo(room);
    return { op, shard, room, seq: read, unread };
  }

  #logout(notifiesTabs: boolean): Promise<void> {
    this.#connection.close();
    this.#outbox.failures.clear();
    this.#events.emit("logout", undefined);

    const cleared = this.#storeClosed!.then(() => this.#storage.clear(this.#connection, notifiesTabs));
    this.#storeClosed = cleared.catch(() => {});
    return cleared;
  }

  #listen(): void {
    this.on("outbox", ({ type, entry }) => type === "sent" && entry.method === "erase" && this.recent.markDue(entry.params.room));
    this.#connection.on("state", (state) => this.#onState(state));
    this.#connection.on("token_changed", () => this.#events.emit("token_changed", undefined));
    this.#connection.on("push", (push) => {
      const { room = "", blocks_changed, thread_read } = push;
      if (blocks_changed) this.#events.emit("blocks_changed", undefined);
      if (thread_read) this.#events.emit("thread_read", { ...thread_read, room });
      this.#feeds.get(room)?.onPush(push);
    });
    watchBadges(this.#connection, (change) => {
      if (change.removed && !change.hidden) this.recent.dropRoom(change.room);
      this.#events.emit("room_changed", change);
    });
    this.#storage.on("shared", ({ key, value }) => {
      // This tab would fill the store again. The tab that has logged out reports a failure of the store.
      if (key === LOGOUT_KEY && value && !isForeign(value, this.#connection)) this.#logout(false).catch(() => {});
    });
  }

  #onState(state: ConnectionState): void {
    for (const feed of this.#feeds.values()) feed.onStateChange();
    if (state.status === "connected") this.recent.update();
    if (state.status === "closed") {
      this.#stopVisibility();
      this.#stopRefreshing();
      this.recent.close();
      // A store that fails to close has lost nothing, and the client may have closed by itself, with no caller to tell.
      this.#storeClosed = this.#storage.close().catch(() => {});
    }
    this.#events.emit("state", state);
  }
}
