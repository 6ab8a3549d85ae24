// The series of links of one client: login, token renewal, floors, the server's clock, and reconnects.
import { Emitter } from "./emitter.js";
import { endpoints, onWake } from "./environment.js";
import { Epochs } from "./rooms/epochs.js";
import { ClientError, isError, isTemporary, ServerError, TigerChatError, type WireError } from "./errors.js";
import { featuresFor } from "./features.js";
import { LATE_KEY } from "./generated/methods.js";
import { Heads } from "./rooms/heads.js";
import { Link, type OpenSocket, openStandardSocket, TICK_MS } from "./link.js";
import { isForeign, type Owner } from "./owner.js";
import type { Feature, Identity, Op, Push, Session } from "./protocol.js";
import { backoff, retryDelay } from "./retry.js";

export type ConnectionState =
  /** The first attempt is in progress. */
  | { status: "connecting" }
  | { status: "connected"; user: string; edge: string }
  /** `error` ended the last connection or attempt. */
  | { status: "reconnecting"; error: TigerChatError }
  /** Final. It has an `error` unless the application closed the client. */
  | { status: "closed"; error?: TigerChatError };

export interface ConnectionOptions {
  /** The address of an edge, such as `https://chat.example.com` or, in a page, `/chat`; or those of several. */
  url: string | string[];
  /** A token, or a function that gets a fresh one. It is called for each connection, and before each expiry. */
  token: string | (() => string | Promise<string>);
  /** The user that the token must name. With it, the client knows what in its store is theirs before it connects, and stores recent views. */
  user?: string;
  /** The id of the tenant that the token must be of, for a store that several tenants share. */
  tenant?: number;
  /** With a server token: the user to connect as. */
  as?: string;
  /** Verifies hash chains. `true` is for the tenant of the option `tenant`, or else the default one. */
  verify?: boolean | { tenant: number };
  /** Replaces the platform's WebSocket. */
  socket?: OpenSocket;
}

/** What an edge has accepted last. */
export interface Login {
  token: string;
  as?: string;
}

/** A token callback that has not returned after this many ticks has failed. */
const TOKEN_TICKS = 12;
/** The client gives up when this many tokens in a row are refused. */
const REFUSED_TOKENS_MAX = 3;
/** The part of a token's remaining life after which it is renewed, and the least lead: a hidden tab's timers run once a minute. */
const RENEW_AFTER = 0.75;
const RENEW_LEAD_MS = 90_000;
const RENEW_PAUSE_MS = 250;
/** A link that is dropped for its features sooner than this counts as a failed attempt. */
const STABLE_MS = 1000;

export class Connection extends Emitter<{ state: ConnectionState; push: Push; token_changed: void }> {
  state: ConnectionState = { status: "connecting" };
  /** The link, while it is logged in. */
  link?: Link;
  /** Those of the current or last link. */
  features: readonly Feature[] = [];
  readonly epochs = new Epochs();
  readonly heads = new Heads();
  readonly urls: readonly string[];
  readonly #options: ConnectionOptions;
  readonly #ticker: ReturnType<typeof setInterval>;
  readonly #stopWake: () => void;
  #token: ConnectionOptions["token"];
  /** The value of `#token` at the last request for a token, and the value that an edge has accepted last. */
  #tried: ConnectionOptions["token"];
  #accepted: ConnectionOptions["token"];
  /** The pushes of a link whose tenant is not yet checked. */
  #earlyPushes: Push[] = [];
  #edge: number;
  /** The link, also during its handshake. */
  #current?: Link;
  #isHeld = false;
  #failures = 0;
  #failuresBeforeLogin = 0;
  #renewFailures = 0;
  #refusedTokens = 0;
  login?: Login;
  user?: string;
  tenant?: number;
  cluster?: string;
  /** The id of the last login. Until the next one, the application has seen no later history. */
  seenCluster?: string;
  /** The ids that the cluster had before its recoveries. */
  #formerClusters = new Set<string | undefined>();
  #floors: Record<string, string> = {};
  #clockOffset = 0;
  #retryTimer?: ReturnType<typeof setTimeout>;
  #renewTimer?: ReturnType<typeof setTimeout>;
  #renewAt = Infinity;
  /** The wait that `going_away` or a refusal asked for. */
  #nextDelay?: number;
  #tokenRequest?: { ticks: number; fail(error: Error): void };

  constructor(options: ConnectionOptions) {
    super();
    this.#options = options;
    this.#token = this.#tried = this.#accepted = options.token;
    this.user = options.user;
    this.tenant = options.tenant;
    this.urls = endpoints(options.url, "ws");
    this.#edge = Math.floor(Math.random() * this.urls.length);
    this.#ticker = setInterval(() => this.#tick(), TICK_MS);
    this.#stopWake = onWake(() => this.#wake());
    // Deferred, so that the caller can add listeners first.
    queueMicrotask(() => this.#tokenRequest ?? this.#attempt());
  }

  /** Delays the first attempt until `release`. It must directly follow the constructor. */
  hold(): void {
    this.#isHeld = true;
  }

  release(): void {
    if (!this.#isHeld) return;
    this.#isHeld = false;
    this.#attempt();
  }

  /** The server's time in Unix milliseconds. It is valid while connected, and does not depend on the device's clock. */
  now(): number {
    return this.#clockOffset + performance.now();
  }

  setToken(token: ConnectionOptions["token"]): void {
    if (token === this.#token) return;
    this.#token = token;
    this.#refusedTokens = 0;
    // A handshake in flight notices the new token when it ends.
    if (this.link) this.#renew();
    else if (!this.#current) this.#attempt();
  }

  close(error?: TigerChatError): void {
    if (this.state.status === "closed") return;
    clearInterval(this.#ticker);
    this.#stopWake();
    clearTimeout(this.#retryTimer);
    this.link = undefined;
    this.#setState(error ? { status: "closed", error } : { status: "closed" });
    this.#current?.drop("was closed");
  }

  #setState(state: ConnectionState): void {
    this.emit("state", (this.state = state));
  }

  #requestToken(onToken: (token: string) => void, onError: (error: TigerChatError) => void): void {
    const finish = (action: () => void): void => {
      if (this.#tokenRequest !== request || this.state.status === "closed") return;
      this.#tokenRequest = undefined;
      action();
    };
    const fail = (cause: unknown): void =>
      finish(() => {
        if (cause instanceof ClientError && cause.reason === "logged_out") this.close(cause);
        else onError(new ClientError("connection_lost", "the token callback failed", cause));
      });
    const request = (this.#tokenRequest = { ticks: 0, fail });
    const token = (this.#tried = this.#token);
    new Promise<unknown>((resolve) => resolve(typeof token === "function" ? token() : token)).then(
      (value) => (typeof value === "string" ? finish(() => onToken(value)) : fail(new TypeError("it did not return a string"))),
      fail,
    );
  }

  #attempt(): void {
    clearTimeout(this.#retryTimer);
    this.#retryTimer = undefined;
    if (this.state.status === "closed" || this.#isHeld) return;
    this.#requestToken((token) => this.#open(token), (error) => this.#retry(error));
  }

  #open(token: string): void {
    const edge = this.urls[this.#edge++ % this.urls.length]!;
    try {
      const link: Link = (this.#current = new Link(edge, this.#options.socket ?? openStandardSocket, Boolean(this.#options.verify), {
        open: () => this.#login(link, edge, token),
        frame: (position) => this.#onFrame(position),
        reply: (method, params, outcome) => this.#onReply(link, method, params, outcome),
        push: (push) => this.#onPush(link, push),
        close: (code, error) => this.#onClose(code, error),
      }));
    } catch (cause) {
      this.close(new ClientError("invalid_argument", `cannot connect to ${edge}`, cause));
    }
  }

  #login(link: Link, edge: string, token: string): void {
    const params = { token, as: this.#options.as, cluster: this.cluster, floors: this.cluster && this.#floors };
    link.send<Session>("connect", params, (session) => {
      if (link !== this.#current) return;
      if (session instanceof TigerChatError) return this.#onRefused(link, session);
      link.session = session;
      this.#clockOffset = Number(session.server_time) - performance.now();
      if (token === this.login?.token) return this.#onLogin(link, edge, params, session);

      // Another token may be of another tenant, which must receive nothing of this client.
      link.send<Owner>("whoami", {}, (identity) => {
        if (link !== this.#current) return;
        if (identity instanceof TigerChatError) this.#onRefused(link, identity);
        else this.#onLogin(link, edge, params, { user: session.user, tenant: identity.tenant });
      });
    });
  }

  #onLogin(link: Link, edge: string, login: Login, owner: Owner): void {
    if (isForeign(this, owner)) return this.close(new ClientError("invalid_argument", "the token is of another user or tenant"));

    const session = link.session!;
    this.user = owner.user;
    this.tenant ??= owner.tenant;
    this.link = link;
    this.login = login;
    this.features = session.features ?? [];
    this.seenCluster = this.cluster = session.cluster;
    this.#failuresBeforeLogin = this.#failures;
    this.#failures = this.#refusedTokens = 0;

    this.#onAccepted(this.#tried, session);
    this.#setState({ status: "connected", user: session.user, edge });
    for (const push of this.#earlyPushes.splice(0)) this.#onPush(link, push);
  }

  #onAccepted(token: ConnectionOptions["token"], identity: Identity): void {
    if (token !== this.#accepted) this.emit("token_changed", undefined);
    this.#accepted = token;
    if (this.#tried === this.#token) this.#planRenewal(identity);
    else this.#renew();
  }

  #onRefused(link: Link, error: TigerChatError): void {
    if (isError(error, "cluster_replaced")) {
      this.#onReplaced(error.details);
    } else if (!isTemporary(error) && !this.#mayTryAnotherToken(error)) {
      return this.close(error);
    }
    if (error instanceof ServerError && error.temporary) this.#nextDelay = retryDelay(error, 0) + backoff(this.#failures);
    link.drop("was refused", 0, error);
  }

  #mayTryAnotherToken(error: TigerChatError): boolean {
    if (this.#tried !== this.#token) return true;
    const hasCallback = typeof this.#token === "function";
    const isUnusable = isError(error, "token_expired") || (hasCallback && isError(error, "unauthenticated"));
    // A callback that has worked before is probably returning an error page or a cached token, and will recover.
    if (isUnusable && hasCallback && this.login) return true;
    return isUnusable && ++this.#refusedTokens < REFUSED_TOKENS_MAX;
  }

  #onReplaced({ cluster, forks }: WireError): void {
    // This edge has yet to learn of the recovery.
    if (!forks && this.#formerClusters.has(cluster)) return;
    this.epochs.clear();
    this.heads.clear();
    if (forks) {
      this.#formerClusters.add(this.cluster);
      this.cluster = cluster;
      for (const { shard, op } of forks) if (BigInt(this.#floors[shard] ?? 0) > BigInt(op)) this.#floors[shard] = op;
      return;
    }
    this.#formerClusters.clear();
    this.cluster = undefined;
    this.#floors = {};
  }

  #onClose(code: number, error: TigerChatError): void {
    this.#current = this.link = this.#tokenRequest = undefined;
    this.#earlyPushes = [];
    this.#renewAt = Infinity;
    clearTimeout(this.#renewTimer);
    if (code >= 3500 && code < 4000) this.close(error);
    else if (this.state.status !== "closed") this.#retry(error);
  }

  #retry(error: TigerChatError): void {
    const asked = error instanceof ServerError ? (error.details.retry_after_ms ?? 0) : 0;
    const delay = this.#nextDelay ?? asked + backoff(this.#failures);
    this.#failures++;
    this.#nextDelay = undefined;
    this.#retryTimer = setTimeout(() => this.#attempt(), delay);
    this.#setState({ status: "reconnecting", error });
  }

  #onFrame(result: Partial<Op> & { ops?: Op[] } = {}): void {
    for (const { op, shard = 1 } of [result, ...(result.ops ?? [])]) {
      const floor = this.#floors[shard] ?? "";
      if (op !== undefined && (op.length > floor.length || (op.length === floor.length && op > floor))) this.#floors[shard] = op;
    }
    // Frames arrive on time when timers do not.
    if (this.now() >= this.#renewAt) this.#renew();
  }

  #onReply(link: Link, method: string, params: object, outcome: object): void {
    this.epochs.onReply(method, params, outcome);
    this.heads.onReply(params, outcome);
    if (!isError(outcome, "upgrade_pending") || !link.checksConditions) return;
    if (featuresFor(method, params).length === 0 && !LATE_KEY.has(method)) return;
    // The edge listed the feature before it knew its shard's release. Only a new login corrects the list.
    if (this.now() - Number(link.session!.server_time) < STABLE_MS) this.#failures = this.#failuresBeforeLogin;
    link.drop("must list its features again", 0, outcome);
  }

  #onPush(link: Link, push: Push): void {
    if (link !== this.link && !push.going_away) return void (link === this.#current && this.#earlyPushes.push(push));
    this.epochs.learn(push.room, push.event?.epoch);
    this.heads.onPush(push);
    if (!push.going_away) return this.emit("push", push);
    this.#nextDelay = push.going_away.delay_ms + Math.random() * push.going_away.jitter_ms;
    link.drop("is going away");
  }

  #planRenewal({ expires_at }: Identity): void {
    if (expires_at === undefined || typeof this.#token === "string") return;
    const left = Number(expires_at) - this.now();
    this.#renewIn(Math.max(left / 2, Math.min(left * RENEW_AFTER, left - RENEW_LEAD_MS)));
  }

  #renewIn(delay: number): void {
    const wait = Math.max(delay, RENEW_PAUSE_MS);
    this.#renewAt = this.now() + wait;
    clearTimeout(this.#renewTimer);
    // A longer delay overflows the timer, which then fires at once.
    this.#renewTimer = setTimeout(() => this.#renew(), Math.min(wait, 2 ** 31 - 1));
  }

  /** A failure leaves the old token in force. If that expires, the edge closes the connection and the client reconnects. */
  #renew(): void {
    const { link } = this;
    this.#renewAt = Infinity;
    clearTimeout(this.#renewTimer);
    if (!link) return;

    const source = this.#token;
    const onOutcome = (outcome: Identity | TigerChatError, token?: string): void => {
      if (link !== this.link) return;
      if (!(outcome instanceof TigerChatError)) {
        this.#renewFailures = 0;
        this.login!.token = token!;
        this.#onAccepted(source, outcome);
      } else if (source !== this.#accepted && !isTemporary(outcome)) {
        // The application has replaced the token, perhaps with another user's. The old login must not continue.
        link.drop("has refused the new token", 0, outcome);
      } else {
        this.#renewIn(retryDelay(outcome, this.#renewFailures++));
      }
    };
    this.#requestToken((token) => link.send<Identity>("refresh", { token }, (outcome) => onOutcome(outcome, token)), onOutcome);
  }

  #tick(): void {
    if (this.#tokenRequest && ++this.#tokenRequest.ticks > TOKEN_TICKS) this.#tokenRequest.fail(new Error("it took too long"));
    this.#current?.tick();
  }

  /** The page is visible or online again: its socket may be dead, or its backoff needlessly long. */
  #wake(): void {
    if (this.#retryTimer === undefined) this.link?.probe();
    else this.#attempt();
  }
}
