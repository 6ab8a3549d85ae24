// The base of the timeline, the inbox and a room's activity: an immutable value that is kept current while it has listeners.
import { childController, throwIfAborted } from "../abort.js";
import { closedError } from "../calls.js";
import type { Client } from "../client.js";
import { Emitter } from "../emitter.js";
import { ClientError, isError, isOutOfReach, type TigerChatError } from "../errors.js";
import { backoff } from "../retry.js";
import type { RoomSubscription } from "../subscription.js";
import type { SubscribeOptions, Update } from "../updates.js";

export interface ViewStatus {
  /** A view stays `ready` while the client is offline. It leaves `failed` by itself if the room or the access returns. */
  status: "loading" | "ready" | "failed";
  error?: TigerChatError;
  /** The view is `ready` with the client's copy of an earlier view, which the server has yet to confirm. */
  cached?: true;
}

/** A thread may appear, and the next connection may reach a server with other features. */
const PASSING_ERRORS = ["parent_unknown", "unsupported", "unknown_method"] as const;
const POSITION_ERRORS = ["epoch_mismatch", "position_ahead", "position_gone", "cluster_replaced"] as const;
/** The first page waits this long for the user's blocks, whose shard may be unavailable. */
const BLOCKS_WAIT_MS = 2000;

export function checkSizes(sizes: Record<string, number>): void {
  for (const [name, size] of Object.entries(sizes)) {
    if (!Number.isInteger(size) || size < 1) throw new ClientError("invalid_argument", `${name} must be a positive whole number`);
  }
}

export abstract class View<Value> {
  protected readonly client: Client;
  readonly #room: string | undefined;
  readonly #events = new Emitter<{ change: void }>();
  readonly #listeners = new Set<object>();
  #running?: AbortController;
  #subscribed?: AbortController;
  #status: ViewStatus = { status: "loading" };
  #current?: Value & ViewStatus;
  #isNotifying = false;
  #failures = 0;

  constructor(client: Client, room?: string) {
    this.client = client;
    this.#room = room;
  }

  /** The same object until something changes. */
  get current(): Value & ViewStatus {
    return (this.#current ??= { ...this.value(), ...this.#status });
  }

  /** Adds a listener, and returns a function that removes it. The first listener starts the view, and removing the last stops it. */
  watch(listener: (current: Value & ViewStatus) => void): () => void {
    const remove = this.#events.on("change", () => listener(this.current));
    if (this.#listeners.add(remove).size === 1) void this.#run((this.#running = new AbortController()).signal);
    return () => {
      remove();
      if (this.#listeners.delete(remove) && this.#listeners.size === 0) this.#running?.abort();
    };
  }

  protected abstract value(): Value;
  /** Drops what came from the server. */
  protected clear?(error?: TigerChatError): void;
  /** Loads the value and keeps it current. It is called again after it has returned, or has failed for a cause that may pass. */
  protected abstract follow(signal: AbortSignal): Promise<void>;
  /** Adds the listeners that last until the view stops, and returns the functions that remove them. */
  protected listen?(): (() => void)[];

  protected changed(): void {
    this.#current = undefined;
    if (this.#isNotifying) return;
    this.#isNotifying = true;
    queueMicrotask(() => {
      this.#isNotifying = false;
      this.#events.emit("change", undefined);
    });
  }

  protected ready(): void {
    this.setStatus({ status: "ready" });
  }

  /** The view has nothing from the server that a copy would replace. */
  protected get mayShowCopy(): boolean {
    return this.#status.status === "loading" || this.#status.cached === true;
  }

  protected showsCopy(isShown: boolean): void {
    if (isShown || this.#status.cached) this.setStatus(isShown ? { status: "ready", cached: true } : { status: "loading" });
  }

  /** Resets the backoff. */
  protected caughtUp(): void {
    this.#failures = 0;
  }

  /** Waits for this time or, without one, indefinitely. A change of the connection, an abort and `until` end the wait early. */
  protected pause(signal: AbortSignal, ms?: number, until?: (wake: () => void) => (() => void) | void): Promise<void> {
    return new Promise((resolve) => {
      if (signal.aborted || this.client.state.status === "closed") return resolve();
      const wake = (): void => {
        clearTimeout(timer);
        signal.removeEventListener("abort", wake);
        for (const remove of removers) remove?.();
        resolve();
      };
      const timer = ms === undefined ? undefined : setTimeout(wake, ms);
      const removers = [this.client.on("state", wake), until?.(wake)];
      signal.addEventListener("abort", wake);
    });
  }

  /** Waits for a connection, without a deadline. */
  protected async connected(signal: AbortSignal): Promise<void> {
    for (;; await this.pause(signal)) {
      const { state } = this.client;
      throwIfAborted(signal);
      if (state.status === "closed") throw closedError(state.error);
      if (state.status === "connected") return;
    }
  }

  /** Waits for a connection, and returns whether its server has that feature. */
  protected async hasPeople(signal: AbortSignal): Promise<boolean> {
    throwIfAborted(signal);
    if (this.client.state.status !== "connected") await this.connected(signal);
    return this.client.features.includes("people");
  }

  /**
   * Subscribes to the view's room until the connection ends, because resuming would replay a gap of any length. Without a
   * connection it gives nothing.
   */
  protected async subscribe(signal: AbortSignal, options: SubscribeOptions): Promise<RoomSubscription | undefined> {
    throwIfAborted(signal);
    if (this.client.state.status !== "connected") return undefined;

    this.#subscribed?.abort();
    const scope = (this.#subscribed = childController(signal));
    scope.signal.addEventListener("abort", this.client.on("state", () => scope.abort()));
    try {
      return (await this.client.subscribe(this.#room!, { background: true, ...options, signal: scope.signal })) as RoomSubscription;
    } catch (error) {
      if (!scope.signal.aborted) throw error;
    }
  }

  /** The room's updates, from its head on each connection. */
  protected async *updates(signal: AbortSignal, options: SubscribeOptions): AsyncGenerator<Update> {
    for (;; await this.connected(signal)) yield* (await this.subscribe(signal, options)) ?? [];
  }

  protected async waitForBlocks(signal: AbortSignal): Promise<void> {
    const { blockList } = this.client;
    if (blockList.current.status === "loading") await this.pause(signal, BLOCKS_WAIT_MS, (wake) => blockList.watch(wake));
  }

  protected setStatus(status: ViewStatus): void {
    this.#status = status;
    this.changed();
  }

  async #run(signal: AbortSignal): Promise<void> {
    const removers = this.listen?.() ?? [];
    signal.addEventListener("abort", () => removers.forEach((remove) => remove()));
    while (!signal.aborted) {
      try {
        const { state } = this.client;
        if (state.status === "closed") throw closedError(state.error);
        await this.follow(signal);
      } catch (error) {
        if (signal.aborted) return;
        if (!this.#recover(error as TigerChatError) && !(await this.#newToken(signal))) return;
      }
      await this.pause(signal, backoff(this.#failures++), (wake) => this.client.on("room_changed", ({ room }) => room === this.#room && wake()));
    }
  }

  /** Waits for another token, which may have more rights. Returns false if the view or the client stops first. */
  async #newToken(signal: AbortSignal): Promise<boolean> {
    let hasChanged = false;
    const stop = this.client.on("token_changed", () => (hasChanged = true));
    while (!hasChanged && !signal.aborted && this.client.state.status !== "closed") {
      await this.pause(signal, undefined, (wake) => this.client.on("token_changed", wake));
    }
    stop();
    return hasChanged;
  }

  /** Returns whether another attempt may succeed. */
  #recover(error: TigerChatError): boolean {
    if (error instanceof ClientError && (error.reason === "timeout" || error.reason === "queue_full")) return true;
    const hasMoved = POSITION_ERRORS.some((name) => isError(error, name));
    this.clear?.(error);
    this.setStatus(hasMoved ? { status: "loading" } : { status: "failed", error });
    return this.client.state.status !== "closed" && (hasMoved || isOutOfReach(error) || PASSING_ERRORS.some((name) => isError(error, name)));
  }
}
