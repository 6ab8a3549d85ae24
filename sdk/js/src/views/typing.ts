import type { Client } from "../client.js";
import { Kind } from "../protocol.js";
import { View } from "./view.js";

const REPEAT_MS = 2000;
const EXPIRY_MS = 5000;

/** The other users who are typing in a room, except blocked ones, from signals with the body `{"typing":true}`. */
export class Typing extends View<{ users: readonly string[] }> {
  readonly #room: string;
  readonly #expiries = new Map<string, ReturnType<typeof setTimeout>>();
  #sentAt?: number;

  constructor(client: Client, room: string) {
    super(client, room);
    this.#room = room;
  }

  /** Call it at each keystroke, and with `false` when the user stops. It limits its own rate. */
  setTyping(typing: boolean): void {
    const now = performance.now();
    if (this.#sentAt === undefined ? !typing : typing && now - this.#sentAt < REPEAT_MS) return;
    this.#sentAt = typing ? now : undefined;
    // Any signal may be lost: the next one or the expiry corrects that.
    this.client.signal(this.#room, { typing }).catch(() => {});
  }

  protected value(): { users: string[] } {
    return { users: [...this.#expiries.keys()].filter((user) => !this.client.blockList.current.users.has(user)) };
  }

  protected override clear(): void {
    for (const user of this.#expiries.keys()) this.#set(user, false);
  }

  protected override listen(): (() => void)[] {
    return [() => this.clear(), this.client.blockList.watch(() => this.changed())];
  }

  protected async follow(signal: AbortSignal): Promise<void> {
    for await (const update of this.updates(signal, { reactions: "counts" })) {
      if (update.type === "live") this.ready();
      if (update.type === "live") this.caughtUp();
      if (update.type === "event" && update.event.kind === Kind.message) this.#set(update.event.author, false);
      if (update.type !== "signal") continue;
      const typing = (update.body as { typing?: unknown } | null)?.typing;
      if (typeof typing === "boolean") this.#set(update.user, typing);
    }
  }

  #set(user: string, typing: boolean): void {
    if (user === this.client.user) {
      if (!typing) this.#sentAt = undefined;
      return;
    }
    if (typing !== this.#expiries.has(user)) this.changed();
    clearTimeout(this.#expiries.get(user));
    if (typing) this.#expiries.set(user, setTimeout(() => this.#set(user, false), EXPIRY_MS));
    else this.#expiries.delete(user);
  }
}
