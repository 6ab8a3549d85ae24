import type { Presence } from "../presence.js";
import { View } from "./view.js";

/** The users who are subscribed to a room. A large room has only a count. */
export class PresenceView extends View<Presence> {
  #presence: Presence = { count: 0, users: [] };

  protected value(): Presence {
    return this.#presence;
  }

  protected override clear(): void {
    this.#presence = { count: 0, users: [] };
  }

  protected async follow(signal: AbortSignal): Promise<void> {
    for await (const update of this.updates(signal, { presence: "counts", reactions: "counts" })) {
      if (update.type !== "presence") continue;
      this.#presence = { count: update.count, users: update.users };
      this.ready();
      this.caughtUp();
    }
  }
}
