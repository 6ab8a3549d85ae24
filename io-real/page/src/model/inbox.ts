import type { Client, RoomChange, RoomKind } from "tigerchat";
import type { Host } from "./host.js";

/** The list has the most recently active rooms, up to this many. */
const ROOMS_SHOWN = 100;

export interface Listing {
  room: string;
  kind: RoomKind;
  /** The title, the name, or the other users of a direct room. */
  label: string;
  unread: number;
}

/** The rooms that the user is a member of. */
export class Inbox {
  rooms = new Map<string, Listing>();
  readonly #client: Client;
  readonly #user: string;
  readonly #host: Host;
  readonly #directLabels = new Map<string, string>();
  /** The changes that arrived during a refresh, which may be newer than its answer. */
  #meanwhile?: Map<string, RoomChange>;
  #isStale = false;

  constructor(client: Client, user: string, host: Host) {
    this.#client = client;
    this.#user = user;
    this.#host = host;
    client.on("room_changed", (change) => {
      this.#meanwhile?.set(change.room, change);
      const before = this.rooms.get(change.room);
      if (before?.kind === "direct" && !change.removed && change.unread > before.unread) host.announce(`New direct message from ${before.label}`);
      if (!this.#apply(change)) void this.refresh();
      host.changed();
    });
  }

  async refresh(): Promise<void> {
    this.#isStale = true;
    if (this.#meanwhile) return;
    try {
      while (this.#isStale) {
        this.#isStale = false;
        const meanwhile = (this.#meanwhile = new Map<string, RoomChange>());
        const { rooms } = await this.#client.rooms({ limit: ROOMS_SHOWN });
        const listings = rooms.map(async ({ room, kind, title, unread, users }) => {
          return { room, kind, unread, label: kind === "direct" ? await this.#directLabel(room, users) : title || room };
        });
        this.rooms = new Map((await Promise.all(listings)).map((listing) => [listing.room, listing]));
        for (const change of meanwhile.values()) this.#apply(change);
        this.#host.changed();
      }
    } catch (error) {
      // Each new connection refreshes the list.
      if (this.#client.state.status === "connected") this.#host.report(error);
    }
    this.#meanwhile = undefined;
  }

  /** No push reports a title that was changed or erased. */
  setTitle(room: string, title: string): void {
    const listing = this.rooms.get(room);
    if (listing && listing.kind !== "direct") listing.label = title || room;
  }

  /** Returns false for a room that is not listed yet. */
  #apply(change: RoomChange): boolean {
    const listing = this.rooms.get(change.room);
    if (change.removed) this.rooms.delete(change.room);
    else if (listing) listing.unread = change.unread;
    return change.removed ?? listing !== undefined;
  }

  async #directLabel(room: string, listed?: string[]): Promise<string> {
    let label = this.#directLabels.get(room);
    if (label === undefined) {
      const users = listed ?? (await this.#client.members(room)).members.map(({ user }) => user);
      label = users.filter((user) => user !== this.#user).join(", ") || this.#user;
      this.#directLabels.set(room, label);
    }
    return label;
  }
}
