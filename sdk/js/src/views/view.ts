// The base of the timeline, the inbox and a room's activity: an immutable value that is kept current while it has listeners.
import { closedError } from "../calls.js";
import type { Client } from "../client.js";
import { Emitter } from "../emitter.js";
import { ClientError, isError, isOutOfReach, type TigerChatError } from "../errors.js";
import { backoff } from "../retry.js";

export interface ViewStatus {
  /** A view stays `ready` while the client is offline. It leaves `failed` by itself if the room or the access returns. */
  status: "loading" | "ready" | "failed";
  error?: TigerChatError;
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
  protected clear?(): void;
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

  /** Waits for a connection, and returns whether its server has that feature. */
  protected async hasPeople(signal: AbortSignal): Promise<boolean> {
    for (;; await this.pause(signal)) {
      const { state, features } = this.client;
      signal.throwIfAborted();
      if (state.status === "closed") throw closedError(state.error);
      if (state.status === "connected") return features.includes("people");
    }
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
    for (const remove of this.listen?.() ?? []) signal.addEventListener("abort", remove);
    while (!signal.aborted) {
      try {
        const { state } = this.client;
        if (state.status === "closed") throw closedError(state.error);
        await this.follow(signal);
      } catch (error) {
        if (signal.aborted || !this.#recover(error as TigerChatError)) return;
      }
      await this.pause(signal, backoff(this.#failures++), (wake) => this.client.on("room_changed", ({ room }) => room === this.#room && wake()));
    }
  }

  /** Returns whether another attempt may succeed. */
  #recover(error: TigerChatError): boolean {
    if (error instanceof ClientError && (error.reason === "timeout" || error.reason === "queue_full")) return true;
    const hasMoved = POSITION_ERRORS.some((name) => isError(error, name));
    this.clear?.();
    this.setStatus(hasMoved ? { status: "loading" } : { status: "failed", error });
    return this.client.state.status !== "closed" && (hasMoved || isOutOfReach(error) || PASSING_ERRORS.some((name) => isError(error, name)));
  }
}
