import type { Host } from "./host.js";

/** A typist repeats the signal this often, and is forgotten after somewhat more than that. */
const REPEAT_MS = 3000;
const EXPIRY_MS = 5000;

export class Typing {
  readonly #host: Host;
  readonly #send: (typing: boolean) => void;
  readonly #timers = new Map<string, number>();
  #sentAt = -Infinity;

  constructor(host: Host, send: (typing: boolean) => void) {
    this.#host = host;
    this.#send = send;
  }

  get users(): string[] {
    return [...this.#timers.keys()];
  }

  setOwn(typing: boolean): void {
    const isShown = performance.now() - this.#sentAt < (typing ? REPEAT_MS : EXPIRY_MS);
    if (typing === isShown) return;
    this.#sentAt = typing ? performance.now() : -Infinity;
    this.#send(typing);
  }

  set(user: string, typing: boolean): void {
    clearTimeout(this.#timers.get(user));
    if (typing) this.#timers.set(user, setTimeout(() => this.set(user, false), EXPIRY_MS));
    else this.#timers.delete(user);
    this.#host.changed();
  }
}
