import { type Client, Profiles } from "tigerchat";
import type { Host } from "./host.js";

export interface Person {
  user: string;
  name: string;
  /** The page loads no images, so only an emoji is shown. */
  avatar?: string;
}

/** The profiles of the users on the screen. */
export class People {
  readonly #client: Client;
  readonly #host: Host;
  readonly #watched = new Map<string, { view: Profiles; stop: () => void }>();
  readonly #shown = new Set<string>();

  constructor(client: Client, host: Host) {
    this.#client = client;
    this.#host = host;
  }

  get(user: string): Person {
    if (!this.#watched.has(user)) {
      const view = new Profiles(this.#client, [user]);
      this.#watched.set(user, { view, stop: view.watch(() => this.#host.changed()) });
    }
    this.#shown.add(user);
    const { name = user, avatar = "" } = this.#watched.get(user)!.view.current.profiles.get(user) ?? {};
    return { user, name, avatar: /^\p{Extended_Pictographic}\uFE0F?/u.exec(avatar)?.[0] };
  }

  refresh(user: string): void {
    new Profiles(this.#client, [user]).refresh();
  }

  /** Stops watching the users that were not shown since the last call. */
  sweep(): void {
    for (const [user, { stop }] of this.#watched) if (!this.#shown.has(user) && this.#watched.delete(user)) stop();
    this.#shown.clear();
  }
}
