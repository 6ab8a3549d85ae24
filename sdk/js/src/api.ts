import { ClientError } from "./errors.js";
import type {
  Attachment, Committed, Conditions, HistoryOptions, HistoryPage, InboxChange, MemberChange, Mentions, Method, NewRoom, PageOptions, Params,
  ProfileChange, ReadOptions, Result, RoomUpdate, U64Like,
} from "./protocol.js";

export const ATTACHMENTS_MAX = 10;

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

/** Only the conditions, so that a reply or an event can be passed for its epoch. */
export function only({ epoch, expect_seq }: Conditions = {}): Conditions {
  return { epoch, expect_seq };
}

/** The members of a `publish` for a body and its files. With files, a body that is no object becomes `text`. */
export function content(body: unknown, attachments?: readonly Attachment[]): { body: unknown; attachments?: string[] } {
  if (!attachments?.length) return { body };
  const members = (typeof body !== "object" || Array.isArray(body) ? { text: body } : body) as object;
  // A preview counts as a file, so only those that fit are kept.
  const ids = attachments.map(({ id }) => id);
  const described = attachments.map(({ preview, ...file }) => {
    if (!preview || ids.length >= ATTACHMENTS_MAX) return file;
    ids.push(preview.id);
    return { ...file, preview };
  });
  return { body: { ...members, attachments: described }, attachments: ids };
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
  edit(room: string, seq: U64Like, body: unknown, options?: Conditions & Mentions): Promise<Committed> {
    return this.write("edit", { room, seq, body, mentions: options?.mentions, ...only(options) });
  }

  react(room: string, seq: U64Like, emoji: string, conditions?: Conditions): Promise<Committed> {
    return this.write("react", { room, seq, emoji, ...only(conditions) });
  }

  unreact(room: string, seq: U64Like, emoji: string, conditions?: Conditions): Promise<Committed> {
    return this.write("react", { room, seq, emoji, remove: true, ...only(conditions) });
  }

  /** One page of the reactions to a message, with their users. It needs the feature "content". */
  reactions(room: string, seq: U64Like, options?: Omit<Params<"reactions">, "room" | "seq">): Promise<Result<"reactions">> {
    return this.call("reactions", { ...options, room, seq });
  }

  /** Erases one's own message, or as a moderator anyone's. With "erase_entries", also an edit, a reaction or another change. */
  erase(room: string, seq: U64Like, conditions?: Conditions): Promise<Committed> {
    return this.write("erase", { room, seq, ...only(conditions) });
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

  roomUpdate(room: string, settings: RoomUpdate): Promise<Committed> {
    return this.call("room_update", { ...settings, room });
  }

  /** If its outcome is unknown, it is retried only on a server that is known to list "conditions". Another could delete the next room. */
  roomDelete(room: string, conditions?: Conditions): Promise<Result<"room_delete">> {
    return this.call("room_delete", { room, ...only(conditions) });
  }

  /** A statement of an entry's chain value, by default the newest, that a majority of the replicas has signed. */
  signedReceipt(room: string, seq?: U64Like): Promise<Result<"receipt">> {
    return this.call("receipt", { room, seq });
  }

  roomInfo(room: string, options?: ReadOptions): Promise<Result<"room_info">> {
    return this.call("room_info", { ...options, room });
  }

  /** The direct room of the caller and these users. The same users always get the same room. */
  directOpen(users: string[]): Promise<Result<"direct_open">> {
    return this.call("direct_open", { users });
  }

  /** Adds a member, or changes their role or mute. */
  memberSet(room: string, user: string, change?: MemberChange & Conditions): Promise<Committed> {
    return this.call("member_set", { ...change, room, user });
  }

  memberRemove(room: string, user: string, conditions?: Conditions): Promise<Committed> {
    return this.call("member_remove", { room, user, ...only(conditions) });
  }

  members(room: string, options?: PageOptions): Promise<Result<"members">> {
    return this.call("members", { ...options, room });
  }

  /** One page of the user's inbox, the most recently active room first. */
  rooms(options: Params<"rooms"> = {}): Promise<Result<"rooms">> {
    return this.call("rooms", options);
  }

  /** Moves the user's read marker to `seq`, or to the head. */
  read(room: string, seq?: U64Like, conditions?: Pick<Conditions, "epoch">): Promise<Result<"read">> {
    return this.call("read", { room, seq, ...only(conditions) });
  }

  /** Moves the user's marker in the thread of the message `thread` to the reply `seq`, or to the head. */
  readThread(room: string, thread: U64Like, seq?: U64Like, conditions?: Pick<Conditions, "epoch">): Promise<Result<"read">> {
    return this.call("read", { room, thread, seq, ...only(conditions) });
  }

  /** Hides or silences a room for this user. */
  inboxSet(room: string, change: InboxChange): Promise<Result<"inbox_set">> {
    return this.call("inbox_set", { ...change, room });
  }

  userSet(change: ProfileChange): Promise<Result<"user_set">> {
    return this.call("user_set", change);
  }

  /** The profiles of 1 to 100 users, in order. With `more`, the last ones did not fit. */
  users(users: readonly string[], options?: ReadOptions): Promise<Result<"users">> {
    return this.call("users", { ...options, users });
  }

  block(user: string): Promise<Result<"block">> {
    return this.call("block", { user });
  }

  unblock(user: string): Promise<Result<"unblock">> {
    return this.call("unblock", { user });
  }

  /** One page of the users whom this user has blocked. */
  blocks(options: PageOptions = {}): Promise<Result<"blocks">> {
    return this.call("blocks", options);
  }

  /** Reports an entry to the tenant's backend. */
  report(room: string, seq: U64Like, reason?: string, conditions?: Pick<Conditions, "epoch">): Promise<Committed> {
    return this.call("report", { room, seq, reason, ...only(conditions) });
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
