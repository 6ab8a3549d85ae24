import { throwIfAborted } from "../abort.js";
import { View } from "./view.js";

/** The users whom this user has blocked. */
export class BlockList extends View<{ users: ReadonlySet<string> }> {
  #users = new Set<string>();
  #stale = true;

  protected value(): { users: Set<string> } {
    return { users: this.#users };
  }

  protected override clear(): void {
    this.#users = new Set();
  }

  protected override listen(): (() => void)[] {
    const invalidate = (): boolean => (this.#stale = true);
    const restore = (): void => {
      if (!this.mayShowCopy) return;
      // A timeline's copy needs the blocks too. The list stays loading, so that a first page waits for the current blocks.
      this.#users = new Set(this.client.recent.get("blocks"));
      this.changed();
    };

    restore();
    return [
      this.client.on("state", invalidate),
      this.client.on("blocks_changed", invalidate),
      this.client.recent.on("change", restore),
      // Timelines wait for a list that is loading, so one that has missed pushes must not stay ready.
      () => this.setStatus({ status: "loading" }),
    ];
  }

  protected async follow(signal: AbortSignal): Promise<void> {
    for (;;) {
      const users: string[] = [];
      let more = await this.hasPeople(signal);
      this.#stale = false;
      while (more) {
        const page = await this.client.call("blocks", { after: users.at(-1), limit: 1000 }, { signal });
        users.push(...page.users);
        more = page.more;
      }
      throwIfAborted(signal);
      this.#users = new Set(users);
      this.client.recent.put("blocks", users);
      this.ready();
      this.caughtUp();
      if (!this.#stale) await this.pause(signal, undefined, (wake) => this.client.on("blocks_changed", wake));
    }
  }
}
