// The application's side of a device: its commands, its events, and its drafts.
//
// Invariant: a command is repeated to each new leader until it is done. The device executes it once.
import type { RoomEvent, TigerChatError } from "tigerchat";
import { fromQueued, type Queued, toCommand } from "./drafts.js";
import { notify, toError } from "./errors.js";
import { type Failure, failureRemoval, readFailures, toFailedDraft } from "./failures.js";
import { type HostSetup, storeFailed } from "./host.js";
import type { Command, Draft, EncryptionEvents, Event, Outcome, Reader } from "./messages.js";
import type { Store } from "./stores/store.js";
import type { Question } from "./tabs/approvals.js";
import { Tab } from "./tabs/tab.js";
import { directTransport, type Discarded, type Endpoint, type Transport } from "./transport.js";

const FAILED_MAX = 1000;

export type PortEvent = Event | Discarded | { type: "failed_changed" } | ({ type: "closed" } & EncryptionEvents["closed"]) | ({ type: "failed" } & EncryptionEvents["failed"]);
export type Approve = (room: string, readers: Reader[]) => boolean | Promise<boolean>;

export interface Description {
  device: string;
  recovery_key: string;
  recovery_key_is_new: boolean;
  outstanding: boolean;
  pending: Queued[];
  rooms: string[];
}

export class Port implements Endpoint {
  /** The drafts in the outbox, and the rooms that the store knows to be encrypted. */
  readonly pending = new Map<string, Draft>();
  readonly pinned = new Set<string>();
  /** The refused messages and edits, oldest first, until the application retries or cancels them. */
  readonly failed = new Map<string, Failure>();
  /** Its reason is the error that has closed the port. */
  readonly signal: AbortSignal;
  isStarted = false;
  device?: string;
  readonly #store: Store;
  /** The ids of the failures whose retries are being stored. */
  readonly #retrying = new Set<string>();
  readonly #closing = new AbortController();
  readonly #listeners = new Set<(event: PortEvent) => void>();
  readonly #commands = new Map<string, { command: Command; resolve: (result: never) => void; reject: (error: unknown) => void }>();
  readonly #transport: Transport;
  readonly #approve: Approve | undefined;
  readonly #released: Promise<void>;

  constructor(setup: HostSetup, approve?: Approve) {
    const { store } = setup;
    this.signal = this.#closing.signal;
    this.#store = store;
    this.#approve = approve;
    this.#transport = store.name === undefined ? directTransport(setup, this) : new Tab(setup, this, store.name);
    this.#released = this.#transport.run()
      .catch((error: TigerChatError) => void this.close(error))
      // A store that fails to close has lost nothing.
      .then(() => store.close().catch(() => {}));
  }

  listen(listener: (event: PortEvent) => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  run<T>(command: Command, id: string = this.#newId()): Promise<T> {
    return new Promise((resolve, reject) => {
      this.signal.throwIfAborted();
      this.#transport.send({ command: [id, command] });
      this.#commands.set(id, { command, resolve, reject });
    });
  }

  /** Resolves with the draft's id when it is in the store. */
  queue(draft: Draft): Promise<string> {
    const id = this.#newId();
    return new Promise((resolve, reject) => {
      const stop = this.listen((event) => event.type === "queued" && event.id === id && resolve(id));
      this.run(toCommand(draft), id).then(() => resolve(id), reject).finally(stop);
    });
  }

  /** Queues a failed draft again, and resolves with its new id. */
  async retry(id: string): Promise<string | undefined> {
    const draft = this.failed.get(id)?.draft;
    if (!draft || this.#retrying.has(id)) return undefined;

    // The draft's parent is lost, and its sequence number may now name another message.
    const { error } = this.failed.get(id)!;
    if (error.name === "position_retracted") throw toError(error);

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
    this.#transport.share?.(event);
    this.onEvent(event);
    await this.#store.apply([failureRemoval(id)]).catch(storeFailed);
    return true;
  }

  /** Saves the device a read. Another tab's connection may be to a cluster that has been replaced. */
  offer(room: string, entry: RoomEvent): void {
    this.#transport.host?.push({ entry: [room, entry] });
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

  onDevice(): void {
    // The last leader may have ended a draft or pinned a room without notifying this tab.
    for (const [id, draft] of this.pending) this.#transport.send({ command: [id, toCommand(draft)] });
    for (const [id, { command }] of this.#commands) this.#transport.send({ command: [id, command] });
    // If it fails, the device has stopped, which is an event.
    if (this.isStarted) this.run("describe").catch(() => {});
  }

  /** A callback that throws has refused. */
  async ask({ room, readers }: Question): Promise<void> {
    const answer = await new Promise((resolve) => resolve(this.#approve?.(room, structuredClone(readers)))).catch(() => false);
    if (!this.signal.aborted) this.#transport.send({ command: [crypto.randomUUID(), { approve: [room, readers, answer === true] }] });
  }

  onEvent(event: Event | Discarded): void {
    if (this.signal.aborted) return;
    if (event.type === "discarded" && this.failed.delete(event.id)) notify(this.#listeners, { type: "failed_changed" });
    if (event.type === "queued") this.pending.set(event.id, fromQueued(event));
    if (event.type === "pinned") this.pinned.add(event.room);
    if (event.type === "unpinned") this.pinned.delete(event.room);
    if (event.type === "done") this.#onDone(event.id, event.outcome);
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
      const { device, pending, rooms } = outcome.Ok as Description;
      this.device ??= device;
      this.isStarted = true;
      for (const item of pending) this.pending.set(item.id, fromQueued(item));
      for (const room of rooms) this.pinned.add(room);
    }
    waiting?.resolve(outcome.Ok as never);
  }

  #newId(): string {
    return this.#transport.id + crypto.randomUUID();
  }
}
