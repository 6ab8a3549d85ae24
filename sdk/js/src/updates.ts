import type { Presence } from "./presence.js";
import type { Json, RoomEvent, Summary, U64, U64Like } from "./protocol.js";

/** A place in a room. Store it as JSON, and pass it as `since` to resume in a later run. */
export interface Position {
  seq: U64Like;
  epoch?: U64Like;
  /** Lets the entry after this one be verified. */
  chain?: string;
  /** Lets a restored or recovered cluster be recognized. */
  cluster?: string;
  /** With `reactions: "counts"`, the number of entries up to `seq` whose summary is still due. */
  uncounted?: number;
}

export interface SubscribeOptions {
  /** Start after this position. */
  since?: Position;
  /** Start with this many of the newest entries, at most 200. Without `since` and `last`, start from now. */
  last?: number;
  /** Follow only the replies to this message, and later edits, reactions and erasures. These cannot be verified. */
  thread?: U64Like;
  /** Report who is present. With "counts", a large room reports only how many. The default is "none". */
  presence?: boolean | "counts" | "none";
  /**
   * With "counts", summaries may replace other users' reactions and changes of other members. Those entries still arrive
   * with `verify`, from an earlier server, and if another subscription to the room needs them.
   */
  reactions?: "entries" | "counts";
  /** Report other members' read markers as they move. Without the feature "people", the subscription fails with `unsupported`. */
  markers?: boolean;
  /** The user cannot see the room, so the subscription does not suppress their notifications. It has no effect without the feature "attention". */
  background?: boolean;
  /** Closes the subscription. Before it has started, `subscribe` rejects with the signal's reason. */
  signal?: AbortSignal;
}

/** A break in a room's entries that no retry can repair. */
export type Discontinuity =
  /** Retention removed entries before they were delivered. The subscription continues at `first`. */
  | { reason: "retention"; first: U64 }
  /** A recovery has retracted the entries from `first` on. Drop them and their effects. The subscription continues at `first`. */
  | { reason: "retracted"; first: U64 }
  /** The room was deleted, or the cluster was restored from a backup. Drop your copy. The subscription then ends with an error. */
  | { reason: "deleted" | "restored" };

export type Update =
  /** The room's next entry. */
  | { type: "event"; event: RoomEvent }
  /** The subscription has caught up: at first, and after each resume. */
  | { type: "live" }
  | ({ type: "discontinuity" } & Discontinuity)
  | ({ type: "summary" } & Summary)
  | ({ type: "presence" } & Presence)
  | { type: "marker"; user: string; seq: U64 }
  | { type: "signal"; user: string; body: Json };
