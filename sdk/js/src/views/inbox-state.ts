// The user's most recently active rooms, from listings and pushes. It does no IO.
import type { InboxRoom, InboxState, Result, RoomChange } from "../protocol.js";

export interface InboxValue {
  /** The most recently active first. */
  rooms: readonly InboxRoom[];
  /** The sums over all rooms that are not hidden, as far as they notify. They include the rooms that are not loaded. */
  unread: number;
  mentions: number;
  hasMore: boolean;
}

type Count = "unread" | "mentions";

function share(item: InboxRoom | undefined, count: Count): number {
  return item?.silenced || (item?.notify === "mentions" && count === "unread") ? 0 : (item?.[count] ?? 0);
}

/** Replaces the user's state in a room with that of a push, which omits the fields that do not apply. */
export function withState<Room>(room: Room, state: InboxState): Room {
  return { ...room, mentions: undefined, first_mention: undefined, notify: undefined, silenced: undefined, hidden: undefined, ...state };
}

export class InboxList {
  value: InboxValue;
  /** Another listing is needed. */
  stale = true;
  /** The pushes that arrived during the listing in flight. They may be newer than it. */
  #pushes?: Map<string, RoomChange>;

  constructor(value: InboxValue = { rooms: [], unread: 0, mentions: 0, hasMore: false }) {
    this.value = value;
  }

  beginListing(): void {
    this.stale = false;
    this.#pushes = new Map();
  }

  endListing(pages: Result<"rooms">[], size: number): void {
    const partial = pages.some((page) => page.partial);
    const pushes = this.#pushes!;
    // No push announces an erasure in a hidden room, so its text would stay.
    const listed = new Map(pages.flatMap((page) => page.rooms).map((item) => [item.room, item.hidden ? { ...item, last: null } : item]));
    for (const old of this.value.rooms) {
      const item = listed.get(old.room);
      // An unchanged room keeps its identity. One is missing if its shard did not answer, or if it moved to a page already read.
      if (item ? JSON.stringify(item) === JSON.stringify(old) : partial || pushes.has(old.room)) listed.set(old.room, old);
    }
    const rooms = [...listed.values()].sort((a, b) => Number(BigInt(b.time) - BigInt(a.time)));
    const last = pages.at(-1)!;
    const total = (count: Count): number => Math.max(last[count] ?? 0, partial ? this.value[count] : 0);
    this.value = { rooms: rooms.slice(0, size), unread: total("unread"), mentions: total("mentions"), hasMore: last.more || rooms.length > size };
    for (const change of pushes.values()) this.apply(change);
    this.#pushes = undefined;
    // If the totals changed between pages, they may include a marker that its room lacks. Its push would count twice.
    this.stale ||= partial || pages.some((page) => page.unread !== last.unread || page.mentions !== last.mentions);
  }

  apply(change: RoomChange): void {
    const { rooms, hasMore } = this.value;
    const old = rooms.find(({ room }) => room === change.room);
    this.#pushes?.set(change.room, change);
    // A push has neither the title nor the last message, so only a moved marker needs no listing.
    const isMarker = old && !change.removed && change.head === old.head && Number(change.read) > Number(old.read);
    if (!isMarker || this.#pushes) this.stale = true;
    if (!old) return;
    const next = change.removed ? [] : [withState(old, change)];
    const total = (count: Count): number => Math.max(0, this.value[count] - share(old, count) + share(next[0], count));
    this.value = { rooms: rooms.flatMap((item) => (item === old ? next : item)), unread: total("unread"), mentions: total("mentions"), hasMore };
  }
}
