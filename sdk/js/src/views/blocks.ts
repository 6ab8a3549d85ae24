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
    // Timelines wait for a list that is loading, so one that has missed pushes must not stay ready.
    return [this.client.on("state", invalidate), this.client.on("blocks_changed", invalidate), () => this.setStatus({ status: "loading" })];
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
      signal.throwIfAborted();
      this.#users = new Set(users);
      this.ready();
      this.caughtUp();
      if (!this.#stale) await this.pause(signal, undefined, (wake) => this.client.on("blocks_changed", wake));
    }
  }
}
