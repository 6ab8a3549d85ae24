import { setTimeout as sleep } from "node:timers/promises";
import { actingUser, Api, type CallOptions, content } from "../api.js";
import { snapshot } from "../calls.js";
import { checkConditions } from "../conditions.js";
import { endpoints } from "../environment.js";
import { ErrorCode } from "../error-codes.js";
import { ClientError, isError, ServerError, TigerChatError, type WireError } from "../errors.js";
import { featuresFor, unsupported } from "../features.js";
import { REPLICA_READ } from "../generated/methods.js";
import { withKey } from "../keys.js";
import type { ChangePage, ChangesQuery, Committed, Deletion, DeletionOptions, ExportPage, Method, Op, Params, PublishOptions, Result } from "../protocol.js";
import { DEADLINE_MS, isDeletionInDoubt, mayRetry, retryDelay } from "../retry.js";

/** The time for one request, so that a silent edge leaves time to try another. */
const ATTEMPT_MS = 12_000;
/** How long the server holds a request for news, which must fit into an attempt. */
const WAIT_MS = 5_000;
const DELETION_POLL_MS = 250;
const STATUS = JSON.stringify({ id: 1, status: {} });

type Outcome = Partial<Op> | TigerChatError;

export interface AdminOptions {
  /** The address of an edge, such as `https://chat.example.com`, or those of several. */
  url: string | string[];
  /** A server token, or a function that is called for each request. */
  token: string | (() => string | Promise<string>);
  /** The time for a call, with retries. The default is 30 s. */
  deadlineMs?: number;
}

/**
 * A backend's access to a cluster, over HTTP. Reads see the writes that were made through the same object. Keys take
 * their time from this machine's clock, which must be as accurate as minting tokens needs it. It remembers no
 * epochs: a write has only the conditions that the caller gives.
 */
export class Admin extends Api {
  readonly #options: AdminOptions;
  readonly #urls: string[];
  #shared = { edge: 0, floors: {} as Record<string, string> };
  #user?: string;

  constructor(options: AdminOptions) {
    super();
    this.#options = options;
    this.#urls = endpoints(options.url, "rpc");
  }

  /** The same access, acting as one user. Throws for anything but a name. */
  as(user: string): Admin {
    const admin = new Admin(this.#options);
    admin.#shared = this.#shared;
    admin.#user = actingUser({ as: user ?? null });
    return admin;
  }

  /** Sends a message, at most once. With your own `idempotency_key`, a later call can repeat it safely. */
  publish(room: string, body: unknown, options?: PublishOptions & { idempotency_key?: string }): Promise<Committed> {
    const { attachments, ...rest } = options ?? {};
    return this.call("publish", { ...rest, room, ...content(body, attachments) });
  }

  /**
   * Follows the tenant's change stream, page by page. Once it has caught up, it waits for news, and yields an empty page
   * every few seconds. It throws the first error that outlasts the deadline of a call.
   */
  async *changes(query: ChangesQuery = {}, options?: CallOptions): AsyncGenerator<ChangePage, never> {
    const wait = Math.min(WAIT_MS, Math.floor((this.#options.deadlineMs ?? DEADLINE_MS) / 2));
    for (let next: Params<"changes"> = query; ; ) {
      const page: ChangePage = await this.call("changes", next, options);
      next = { ...next, after: page.cursor, wait_ms: page.more ? 0 : wait };
      yield page;
    }
  }

  /** A user's profile, memberships, blocks and entries, page by page. `after` is the `cursor` of an earlier page. */
  async *userExport(user: string, { after, ...options }: CallOptions & { after?: string } = {}): AsyncGenerator<ExportPage, void> {
    for (let more = true; more; ) {
      const page: ExportPage = await this.call("user_export", { user, after }, options);
      ({ more, cursor: after } = page);
      yield page;
    }
  }

  /** Starts to delete a user. With `erase`, also all that they wrote outside immutable rooms. */
  userDelete(user: string, options?: DeletionOptions): Promise<Result<"user_delete">> {
    return this.call("user_delete", { ...options, user });
  }

  /** The progress of a user's deletion, with all pages of `kept` and `rooms`. */
  async userDeletion(user: string, options?: CallOptions): Promise<Deletion> {
    const deletion = await this.call("user_deletion", { user }, options);
    while (deletion.more) {
      const { kept, more } = await this.call("user_deletion", { user, after: deletion.kept.at(-1) }, options);
      deletion.kept.push(...kept);
      deletion.more = more;
    }
    while (deletion.rooms && deletion.more_rooms) {
      const page = await this.call("user_deletion", { user, rooms_after: deletion.rooms.at(-1)?.room }, options);
      deletion.rooms.push(...page.rooms ?? []);
      deletion.more_rooms = page.more_rooms ?? false;
    }
    return deletion;
  }

  /** Resolves when the state is `done`, and fails with `no_deletion` if no deletion is known. Only `signal` limits the wait. */
  async waitForDeletion(user: string, options: CallOptions & { onProgress?: (deletion: Deletion) => void } = {}): Promise<Deletion> {
    for (;; await sleep(DELETION_POLL_MS, undefined, { signal: options.signal })) {
      const deletion = await this.userDeletion(user, options);
      if (deletion.state === "done") return deletion;
      if (deletion.state === "none") throw new ClientError("no_deletion", "no deletion of this user is known");
      options.onProgress?.(deletion);
    }
  }

  /** With a relay's token: a global room's entries after the position of the region `to`. Without one, the batch only asks that region for it. */
  export(room: string, to: string, after?: string): Promise<Result<"export">> {
    return this.call("export", { room, to, after });
  }

  /** With a relay's token: adds another region's batch. After a lost reply, it can fail with `import_replayed`. */
  import(room: string, batch: string): Promise<Result<"import">> {
    return this.call("import", { room, batch });
  }

  /** With a relay's token: stores how far the region `to` has imported a room, which frees retention. */
  confirm(room: string, to: string, position: string): Promise<Result<"confirm">> {
    return this.call("confirm", { room, to, position });
  }

  async call<M extends Method>(method: M, params: Params<M>, options: CallOptions = {}): Promise<Result<M>> {
    const { signal } = options;
    const as = actingUser(options) ?? this.#user;
    const { floors } = this.#shared;
    checkConditions(method, params);
    const needsFeature = featuresFor(method, params).length > 0;
    const full = { ...(REPLICA_READ.has(method) && !("floor" in params) && { floors }), ...withKey(method, params, Date.now()) };
    const envelope = JSON.stringify(snapshot({ id: 1, as, [method]: full }));
    const deadline = performance.now() + (this.#options.deadlineMs ?? DEADLINE_MS);
    let doubt: TigerChatError | undefined;
    for (let failures = 0; ; failures++) {
      const { edge } = this.#shared;
      const post = (name: string, body: string): Promise<Outcome> =>
        this.#post(edge, name, body, Math.min(ATTEMPT_MS, deadline - performance.now()), signal);
      const obstacle = needsFeature ? obstacleIn(await post("status", STATUS), method, params, doubt) : undefined;
      const outcome = obstacle ?? (await post(method, envelope));
      if (!(outcome instanceof TigerChatError)) {
        for (const { op, shard = 1 } of [outcome, ...((outcome as { ops?: Op[] }).ops ?? [])]) {
          if (op !== undefined && BigInt(op) > BigInt(floors[shard] ?? 0)) floors[shard] = op;
        }
        return outcome as Result<M>;
      }
      signal?.throwIfAborted();
      if (outcome === doubt || !mayRetry(method, outcome, needsFeature)) throw outcome;
      if (!obstacle && isDeletionInDoubt(method, outcome)) doubt = outcome;
      const delay = retryDelay(outcome, failures);
      if (performance.now() + delay >= deadline) {
        // A cluster that was restored from a backup may never reach these floors.
        if (isError(outcome, "behind")) this.#shared.floors = {};
        throw new ClientError("timeout", `${method} timed out`, outcome);
      }
      await sleep(delay, undefined, { signal });
    }
  }

  protected write<M extends "edit" | "react" | "erase">(method: M, params: Params<M>): Promise<Committed> {
    return this.call(method, params);
  }

  async #post(edge: number, method: string, body: string, timeout: number, signal?: AbortSignal): Promise<Outcome> {
    const url = this.#urls[edge % this.#urls.length]!;
    const { token } = this.#options;
    const bearer = typeof token === "function" ? await token() : token;
    // Checked here, because the error of fetch would quote the token.
    if (!/^\S+$/.test(bearer)) throw new ClientError("invalid_argument", "a token must not be empty or contain white space");
    const headers = { Authorization: `Bearer ${Buffer.from(bearer).toString("latin1")}`, "Content-Type": "application/json" };
    const timer = AbortSignal.timeout(Math.max(1, Math.ceil(timeout)));
    let outcome;
    try {
      const response = await fetch(url, { method: "POST", headers, body, redirect: "manual", signal: signal ? AbortSignal.any([signal, timer]) : timer });
      outcome = interpret(method, url, response.status, await response.text());
    } catch (error) {
      outcome = new ClientError("connection_lost", `the request to ${url} failed`, (error as Error).cause ?? error);
    }
    if (outcome instanceof ClientError || (outcome instanceof ServerError && outcome.temporary)) this.#shared.edge = edge + 1;
    return outcome;
  }
}

/** Why a command that needs a feature cannot go to the edge with this status. HTTP has no `connect` that would list the features. */
function obstacleIn(status: Outcome, method: string, params: object, doubt?: TigerChatError): TigerChatError | undefined {
  if (status instanceof TigerChatError) return status;
  const refusal = unsupported(method, params, (status as Partial<Result<"status">>).features);
  return refusal && (doubt ?? refusal);
}

function interpret(method: string, url: string, status: number, text: string): Outcome {
  let reply: Record<string, unknown> | null = null;
  try {
    reply = JSON.parse(text) as typeof reply;
  } catch {
    // The answer is a line of text from the edge, or a proxy's page.
  }
  const { error, [method]: result } = (reply ?? {}) as { error?: Partial<WireError> } & Record<string, Partial<Op> | undefined>;
  if (typeof error?.code === "number") return new ServerError(error as WireError);
  if (result && status === 200) return result;
  const code = Number(/^1\d{4}\b/.exec(text)?.[0]);
  const temporary = status >= 500 || status === 408 || status === 429;
  const name = Object.entries(ErrorCode).find((entry) => entry[1] === code)?.[0];
  if (name) return new ServerError({ code, name, temporary, message: text.slice(5).replace(/^ \w+:/, "").trim() });
  return new ClientError(temporary ? "connection_lost" : "invalid_argument", `${url} answered with HTTP status ${status}`);
}
