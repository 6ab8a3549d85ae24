// A client's profiles. One batch is read at a time, and the requests that arrive meanwhile form the next.
import type { Client } from "../client.js";
import { Emitter } from "../emitter.js";
import { ServerError } from "../errors.js";
import type { Profile } from "../protocol.js";

const BATCH_MAX = 100;
const PROFILES_KEPT = 10_000;
export const FRESH_MS = 60_000;

export class ProfileCache extends Emitter<{ change: string; expired: void }> {
  readonly #client: Client;
  readonly #entries = new Map<string, { profile: Profile; freshUntil: number }>();
  #wanted?: Set<string>;
  #turn: Promise<unknown> = Promise.resolve();

  constructor(client: Client) {
    super();
    this.#client = client;
    client.on("user_set", (user) => this.expire([user]));
  }

  get(user: string): Profile | undefined {
    return this.#entries.get(user)?.profile;
  }

  #isStale(user: string): boolean {
    return (this.#entries.get(user)?.freshUntil ?? 0) <= performance.now();
  }

  /** It waits for the batch in flight, whose answer may be from before the change. */
  expire(users: readonly string[]): void {
    const expire = (): void => {
      for (const user of users) {
        const entry = this.#entries.get(user);
        if (entry) entry.freshUntil = 0;
      }
      this.emit("expired", undefined);
    };
    this.#turn.then(expire, expire);
  }

  async load(users: readonly string[]): Promise<void> {
    if (!this.#wanted) {
      const wanted = (this.#wanted = new Set());
      const read = (): Promise<void> => {
        this.#wanted = undefined;
        return this.#read([...wanted]);
      };
      this.#turn = this.#turn.then(read, read);
    }
    for (const user of users) this.#wanted.add(user);
    try {
      await this.#turn;
    } catch (error) {
      if (!(error instanceof ServerError)) throw error;
      // Another caller's invalid name may have caused the refusal.
      await this.#read(users);
    }
  }

  async #read(users: readonly string[]): Promise<void> {
    for (const left = users.filter((user) => this.#isStale(user)); left.length > 0; ) {
      const page = await this.#client.users(left.slice(0, BATCH_MAX));
      left.splice(0, page.users.length);
      for (const profile of page.users) {
        this.#entries.delete(profile.user);
        this.#entries.set(profile.user, { profile, freshUntil: performance.now() + FRESH_MS });
        if (this.#entries.size > PROFILES_KEPT) this.#entries.delete(this.#entries.keys().next().value!);
        this.emit("change", profile.user);
      }
    }
  }
}
