// A view of the base SDK, whose values are shown once they are decrypted.
import type { TigerChatError, View, ViewStatus } from "tigerchat";
import { notify } from "../errors.js";
import type { Port, PortEvent } from "../port.js";

/** Whether messages that are already shown must be read from the store again. */
export function changesTexts(type: PortEvent["type"]): boolean {
  return type === "imported" || type === "trust_changed";
}

export abstract class DecryptedView<Value> {
  protected readonly port: Port;
  readonly #source: View<Value>;
  readonly #empty: Value & ViewStatus;
  readonly #listeners = new Set<(current: Value & ViewStatus) => void>();
  #decrypted: Value & ViewStatus;
  #current?: Value & ViewStatus;
  #running?: AbortController;
  #turn = Promise.resolve();
  #isQueued = false;

  constructor(port: Port, source: View<Value>) {
    this.port = port;
    this.#source = source;
    this.#empty = this.#decrypted = source.current;
  }

  /** The same object until something changes. */
  get current(): Value & ViewStatus {
    return (this.#current ??= this.complete(this.#decrypted));
  }

  /** Adds a listener, and returns a function that removes it. The view runs while it has one. */
  watch(listener: (current: Value & ViewStatus) => void): () => void {
    const own = (current: Value & ViewStatus): void => listener(current);
    if (this.#listeners.add(own).size === 1) this.start((this.#running = new AbortController()).signal);
    return () => {
      if (this.#listeners.delete(own) && this.#listeners.size === 0) this.#running?.abort();
    };
  }

  protected abstract decrypt(value: Value & ViewStatus): Promise<Partial<Value & ViewStatus>>;

  /** Adds what does not come from the server. */
  protected complete(value: Value & ViewStatus): Value & ViewStatus {
    return value;
  }

  protected start(signal: AbortSignal): void {
    signal.addEventListener("abort", this.#source.watch(() => void this.update()));
    signal.addEventListener("abort", this.port.listen((event) => this.onEvent(event)));
  }

  protected onEvent({ type }: PortEvent): void {
    if (changesTexts(type) || type === "unpinned" || type === "closed") void this.update();
  }

  protected changed(): void {
    this.#current = undefined;
    notify(this.#listeners, this.current);
  }

  /** Resolves when `current` includes the source's present value. */
  protected update(): Promise<void> {
    if (this.#isQueued) return this.#turn;
    this.#isQueued = true;
    return (this.#turn = this.#turn.then(async () => {
      this.#isQueued = false;
      const value = this.#source.current;
      try {
        this.port.signal.throwIfAborted();
        this.#decrypted = { ...value, ...(await this.decrypt(value)) };
      } catch (error) {
        this.#decrypted = { ...this.#empty, status: "failed", error: error as TigerChatError };
      }
      this.changed();
    }));
  }
}
