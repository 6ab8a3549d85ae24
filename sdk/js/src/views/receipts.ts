import { throwIfAborted } from "../abort.js";
import type { Client } from "../client.js";
import { Kind, type Result, type U64 } from "../protocol.js";
import { View } from "./view.js";

export interface ReadReceiptsValue {
  /** The last entry that each other member has read. */
  markers: ReadonlyMap<string, U64>;
}

/** The read markers of a room's other members. Without the feature "people", they move only with a reconnect or a change of members. */
export class ReadReceipts extends View<ReadReceiptsValue> {
  readonly #room: string;
  #markers = new Map<string, U64>();

  constructor(client: Client, room: string) {
    super(client, room);
    this.#room = room;
  }

  protected value(): ReadReceiptsValue {
    return { markers: new Map(this.#markers) };
  }

  protected override clear(): void {
    this.#markers = new Map();
  }

  protected async follow(signal: AbortSignal): Promise<void> {
    const markers = await this.hasPeople(signal);
    let listedAt = 0;
    for await (const update of this.updates(signal, { markers })) {
      if (update.type === "marker" && Number(update.seq) > Number(this.#markers.get(update.user))) {
        this.#markers.set(update.user, update.seq);
        this.changed();
      }
      if (update.type === "live" || (update.type === "event" && update.event.kind === Kind.member && Number(update.event.op) > listedAt)) {
        if (markers !== (await this.hasPeople(signal))) return;
        listedAt = await this.#list(signal);
      }
    }
  }

  /** Replaces the markers, because a recovery can move them back. Returns the op of the first page. */
  async #list(signal: AbortSignal): Promise<number> {
    const pages: Result<"members">[] = [];
    do {
      const after = pages.at(-1)?.members.at(-1)?.user;
      // A push has no op that would raise the floor, so a local read could be older than it.
      pages.push(await this.client.call("members", { room: this.#room, after, limit: 1000, consistency: "linearizable" }, { signal }));
    } while (pages.at(-1)!.more);
    throwIfAborted(signal);
    this.clear();
    for (const { user, role, read = "0" } of pages.flatMap((page) => page.members)) {
      if (user !== this.client.user && role !== "none" && role !== "banned") this.#markers.set(user, read);
    }
    this.ready();
    this.caughtUp();
    return Number(pages[0]!.op);
  }
}
