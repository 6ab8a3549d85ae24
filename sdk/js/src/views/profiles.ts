import type { Client } from "../client.js";
import type { Profile } from "../protocol.js";
import { FRESH_MS, ProfileCache } from "./profile-cache.js";
import { View } from "./view.js";

const caches = new WeakMap<Client, ProfileCache>();

export interface ProfilesValue {
  /** Those that are loaded, by user. */
  profiles: ReadonlyMap<string, Profile>;
}

/** The profiles of some users. A client's views share one cache, and their reads are batched. */
export class Profiles extends View<ProfilesValue> {
  readonly #users: string[];
  readonly #cache: ProfileCache;
  #stale = true;

  constructor(client: Client, users: readonly string[]) {
    super(client);
    // A pending message has no author before the first connection.
    this.#users = users.filter(Boolean);
    caches.set(client, (this.#cache = caches.get(client) ?? new ProfileCache(client)));
  }

  /** Reads them again now. */
  refresh(): void {
    this.#cache.expire(this.#users);
  }

  protected value(): ProfilesValue {
    return { profiles: new Map(this.#users.flatMap((user) => this.#cache.get(user) ?? []).map((profile) => [profile.user, profile])) };
  }

  protected override listen(): (() => void)[] {
    return [this.#cache.on("change", (user) => this.#users.includes(user) && this.changed()), this.#cache.on("expired", () => (this.#stale = true))];
  }

  protected async follow(signal: AbortSignal): Promise<void> {
    for (;;) {
      this.#stale = false;
      if (await this.hasPeople(signal)) await this.#cache.load(this.#users);
      this.ready();
      this.caughtUp();
      if (!this.#stale) await this.pause(signal, FRESH_MS, (wake) => this.#cache.on("expired", wake));
    }
  }
}
