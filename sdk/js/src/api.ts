import { ClientError } from "./errors.js";
import type {
  Committed, HistoryOptions, HistoryPage, MemberChange, Method, NewRoom, PageOptions, Params, ReadOptions, Result, RoomSettings, U64Like,
} from "./protocol.js";

export interface CallOptions {
  /** Stops waiting. The command may still be executed. */
  signal?: AbortSignal;
  /** With a server token: the user to act as. `undefined` means the token itself, so prefer `Admin.as` for a name that may be missing. */
  as?: string;
}

/** The user that options name. On the wire, `null` would leave a server token its own rights. */
export function actingUser({ as }: { as?: unknown }): string | undefined {
  if (as === undefined || (typeof as === "string" && as)) return as;
  throw new ClientError("invalid_argument", "as must be a user's name");
}

/** The methods that a WebSocket client and a backend have in common. */
export abstract class Api {
  /**
   * Calls a method with the parameters of the wire. It adds a key where the method takes one, and retries temporary
   * failures until the deadline.
   */
  abstract call<M extends Method>(method: M, params: Params<M>, options?: CallOptions): Promise<Result<M>>;

  /** Sends a change to a room's messages. */
  protected abstract write<M extends "edit" | "react" | "erase">(method: M, params: Params<M>): Promise<Committed>;

  /** Replaces the body of one's own message. */
  edit(room: string, seq: U64Like, body: unknown): Promise<Committed> {
    return this.write("edit", { room, seq, body });
  }

  react(room: string, seq: U64Like, emoji: string): Promise<Committed> {
    return this.write("react", { room, seq, emoji });
  }

  unreact(room: string, seq: U64Like, emoji: string): Promise<Committed> {
    return this.write("react", { room, seq, emoji, remove: true });
  }

  /** Erases one's own message, or as a moderator anyone's. */
  erase(room: string, seq: U64Like): Promise<Committed> {
    return this.write("erase", { room, seq });
  }

  /** One page of a room or thread: the newest entries, unless `options` has a position. */
  history(room: string, options?: HistoryOptions): Promise<HistoryPage> {
    return this.call("history", { ...options, room });
  }

  /** One page of the users who are subscribed to a room. */
  presence(room: string, options?: PageOptions): Promise<Result<"presence">> {
    return this.call("presence", { ...options, room });
  }

  /** Creates an open room, unless the room exists. */
  roomOpen(room: string): Promise<Result<"room_open">> {
    return this.call("room_open", { room });
  }

  roomCreate(room: string, settings?: NewRoom): Promise<Result<"room_create">> {
    return this.call("room_create", { ...settings, room });
  }

  roomUpdate(room: string, settings: RoomSettings): Promise<Committed> {
    return this.call("room_update", { ...settings, room });
  }

  /** Not retried if its outcome is unknown, because a retry could delete a new room of the same name. */
  roomDelete(room: string): Promise<Result<"room_delete">> {
    return this.call("room_delete", { room });
  }

  /** A statement of an entry's chain value, by default the newest, that a majority of the replicas has signed. */
  signedReceipt(room: string, seq?: U64Like): Promise<Result<"receipt">> {
    return this.call("receipt", seq === undefined ? { room } : { room, seq });
  }

  roomInfo(room: string, options?: ReadOptions): Promise<Result<"room_info">> {
    return this.call("room_info", { ...options, room });
  }

  /** The direct room of the caller and these users. The same users always get the same room. */
  directOpen(users: string[]): Promise<Result<"direct_open">> {
    return this.call("direct_open", { users });
  }

  /** Adds a member, or changes their role or mute. */
  memberSet(room: string, user: string, change?: MemberChange): Promise<Committed> {
    return this.call("member_set", { ...change, room, user });
  }

  memberRemove(room: string, user: string): Promise<Committed> {
    return this.call("member_remove", { room, user });
  }

  members(room: string, options?: PageOptions): Promise<Result<"members">> {
    return this.call("members", { ...options, room });
  }

  /** One page of the user's inbox, the most recently active room first. */
  rooms(options: Params<"rooms"> = {}): Promise<Result<"rooms">> {
    return this.call("rooms", options);
  }

  /** Moves the user's read marker to `seq`, or to the head. */
  read(room: string, seq?: U64Like): Promise<Result<"read">> {
    return this.call("read", { room, seq });
  }

  /** With a server token: voids the signed tokens of one user, or of the tenant. */
  revoke(target: Params<"revoke">): Promise<Result<"revoke">> {
    return this.call("revoke", target);
  }

  whoami(): Promise<Result<"whoami">> {
    return this.call("whoami", {});
  }

  /** The shard's view and primary, as the edge knows them. */
  status(): Promise<Result<"status">> {
    return this.call("status", {});
  }
}
