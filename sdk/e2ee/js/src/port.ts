// A tab's way to the device. The tab that holds the store's Web Lock runs it, and the others send it their commands.
//
// Invariant: a command is repeated to each new leader until it is done. The device executes it once.
import type { RoomEvent, TigerChatError } from "tigerchat";
import { notify, toError } from "./errors.js";
import { type Failure, failureRemoval, readFailures, toFailedDraft } from "./failures.js";
import { Host, type HostSetup, storeFailed } from "./host.js";
import type { Command, Draft, EncryptionEvents, Event, Input, Outcome, Reader } from "./messages.js";
import type { Store } from "./stores/store.js";

const FAILED_MAX = 1000;

type Discarded = { type: "discarded"; id: string };
type Broadcast = { input: Input } | { events: (Event | Discarded)[] } | "leading";
export type PortEvent = Event | Discarded | { type: "failed_changed" } | ({ type: "closed" } & EncryptionEvents["closed"]) | ({ type: "failed" } & EncryptionEvents["failed"]);
export type Approve = (room: string, readers: Reader[]) => boolean | Promise<boolean>;

export interface Description {
  device: string;
  recovery_key: string;
  outstanding: boolean;
  pending: { id: string; draft: Draft }[];
  rooms: string[];
}

export class Port {
  /** The drafts in the outbox, and the rooms that the store knows to be encrypted. */
  readonly pending = new Map<string, Draft>();
  readonly pinned = new Set<string>();
  /** The refused messages and edits, oldest first, until the application retries or cancels them. */
  readonly failed = new Map<string, Failure>();
  /** Its reason is the error that has closed the port. */
  readonly signal: AbortSignal;
  readonly #store: Store;
  /** The ids of the failures whose retries are being stored. */
  readonly #retrying = new Set<string>();
  readonly #closing = new AbortController();
  readonly #listeners = new Set<(event: PortEvent) => void>();
  readonly #commands = new Map<string, { command: Command; resolve: (result: never) => void; reject: (error: unknown) => void }>();
  readonly #channel: BroadcastChannel | undefined;
  readonly #approve: Approve | undefined;
  readonly #released: Promise<void>;
  #host?: Host;

  constructor(setup: HostSetup, approve?: Approve) {
    const [{ store }, { signal }] = [setup, this.#closing];
    this.signal = signal;
    this.#store = store;
    this.#approve = approve;
    this.#channel = store.name === undefined ? undefined : new BroadcastChannel(store.name);
    this.#channel?.addEventListener("message", ({ data }: MessageEvent<Broadcast>) => this.#onBroadcast(data));
    const lead = (): Promise<void> => this.#lead(setup);
    this.#released = (store.name === undefined ? lead() : navigator.locks.request(store.name, { signal }, lead))
      .catch((error: TigerChatError) => void this.close(error))
      .then(() => {
        this.#channel?.close();
        // A store that fails to close has lost nothing.
        return store.close().catch(() => {});
      });
  }

  listen(listener: (event: PortEvent) => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  run<T>(command: Command, id: string = crypto.randomUUID()): Promise<T> {
    return new Promise((resolve, reject) => {
      this.signal.throwIfAborted();
      this.#send({ command: [id, command] });
      this.#commands.set(id, { command, resolve, reject });
    });
  }

  /** Resolves with the draft's id when it is in the store. */
  queue(draft: Draft): Promise<string> {
    const id = crypto.randomUUID();
    return new Promise((resolve, reject) => {
      const stop = this.listen((event) => event.type === "queued" && event.id === id && resolve(id));
      this.run({ send: draft }, id).then(() => resolve(id), reject).finally(stop);
    });
  }

  /** Queues a failed draft again, and resolves with its new id. */
  async retry(id: string): Promise<string | undefined> {
    const draft = this.failed.get(id)?.draft;
    if (!draft || this.#retrying.has(id)) return undefined;

    this.#retrying.add(id);
    try {
      const queued = await this.queue(draft);
      await this.discard(id);
      return queued;
    } finally {
      this.#retrying.delete(id);
    }
  }

  /** Resolves when this draft has ended, or the port is closed. */
  settled(id: string): Promise<void> {
    return new Promise((resolve) => {
      if (this.signal.aborted) return resolve();
      const stop = this.listen((event) => {
        if (event.type !== "closed" && (event.type !== "done" || event.id !== id)) return;
        stop();
        resolve();
      });
    });
  }

  async loadFailures(): Promise<void> {
    for (const failure of readFailures(await this.#store.records().catch(storeFailed))) this.failed.set(failure.id, failure);
  }

  /** Removes a failure in all tabs and from the store. Returns whether it did. */
  async discard(id: string): Promise<boolean> {
    if (!this.failed.has(id) || this.signal.aborted) return false;

    const event: Discarded = { type: "discarded", id };
    this.#channel?.postMessage({ events: [event] });
    this.#onEvent(event);
    await this.#store.apply([failureRemoval(id)]).catch(storeFailed);
    return true;
  }

  /** Saves the device a read. Another tab's connection may be to a cluster that has been replaced. */
  offer(room: string, entry: RoomEvent): void {
    this.#host?.push({ entry: [room, entry] });
  }

  /** Resolves when the store is released. */
  close(error: TigerChatError): Promise<void> {
    if (!this.signal.aborted) {
      this.#closing.abort(error);
      for (const { reject } of this.#commands.values()) reject(error);
      notify(this.#listeners, { type: "closed", error });
    }
    return this.#released;
  }

  #lead(setup: HostSetup): Promise<void> {
    this.#host = new Host(setup, this.pending, (events) => {
      this.#channel?.postMessage({ events });
      this.#onBroadcast({ events });
    });
    this.#channel?.postMessage("leading");
    this.#onBroadcast("leading");
    return this.#host.run(this.signal);
  }

  #send(input: Input): void {
    if (this.#host) this.#host.push(input);
    else this.#channel?.postMessage({ input });
  }

  #onBroadcast(message: Broadcast): void {
    if (this.signal.aborted) return;
    if (message === "leading") {
      // The last leader may have ended a draft without telling anyone.
      for (const [id, send] of this.pending) this.#send({ command: [id, { send }] });
      for (const [id, { command }] of this.#commands) this.#send({ command: [id, command] });
    } else if ("input" in message) this.#host?.push(message.input);
    else for (const event of message.events) this.#onEvent(event);
  }

  #onEvent(event: Event | Discarded): void {
    if (event.type === "discarded" && this.failed.delete(event.id)) notify(this.#listeners, { type: "failed_changed" });
    if (event.type === "queued") this.pending.set(event.id, event.draft);
    if (event.type === "pinned") this.pinned.add(event.room);
    if (event.type === "unpinned") this.pinned.delete(event.room);
    if (event.type === "done") this.#onDone(event.id, event.outcome);
    if (event.type === "approval" && this.#host) void this.#ask(event.room, event.readers);
    if (event.type === "stopped") void this.close(toError(event.error));
    notify(this.#listeners, event);
  }

  #onDone(id: string, outcome: Outcome): void {
    const [waiting, draft] = [this.#commands.get(id), this.pending.get(id)];
    this.#commands.delete(id);
    this.pending.delete(id);
    const failure = toFailedDraft(id, draft, outcome);
    if (failure) {
      const { room, body } = failure.draft;
      this.failed.set(id, failure);
      notify(this.#listeners, { type: "failed_changed" });
      // If the store fails, the next run finds one failure more.
      if (this.failed.size > FAILED_MAX) this.discard(this.failed.keys().next().value!).catch(() => {});
      if (!waiting) notify(this.#listeners, { type: "failed", room, body: JSON.parse(body!) as unknown, error: toError(failure.error) });
    }
    if ("Err" in outcome) return waiting?.reject(toError(outcome.Err));
    if (waiting?.command === "describe") {
      const { pending, rooms } = outcome.Ok as Description;
      for (const item of pending) this.pending.set(item.id, item.draft);
      for (const room of rooms) this.pinned.add(room);
    }
    waiting?.resolve(outcome.Ok as never);
  }

  /** A callback that throws has refused. */
  async #ask(room: string, readers: Reader[]): Promise<void> {
    const answer = await new Promise((resolve) => resolve(this.#approve?.(room, structuredClone(readers)))).catch(() => false);
    this.#send({ command: [crypto.randomUUID(), { approve: [room, readers, answer === true] }] });
  }
}
