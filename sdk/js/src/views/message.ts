// A timeline's message, and how entries change it.
import { emojiKey } from "../emoji.js";
import type { TigerChatError } from "../errors.js";
import { type Authorship, type Json, Kind, type MessageTotals, type Origin, type RoomEvent, type U64, type Unreadable } from "../protocol.js";

export interface Reaction {
  emoji: string;
  count: number;
  own: boolean;
}

/** An edit, reaction or erasure by the user that is not committed. Its `id` is for `retry` and `cancel`. */
export interface MessageChange {
  id: string;
  method: "edit" | "react" | "erase";
  /** The message shows a pending change, but not a failed one. */
  status: "pending" | "failed";
  error?: TigerChatError;
}

/** The entries that a timeline lists. */
export interface Selection {
  thread: U64 | undefined;
  replies: boolean;
  notices: boolean;
}

/** A change replaces the object, so an unchanged message keeps its identity. */
export interface Message extends Authorship {
  /** Unique in its timeline. It stays when a pending message is committed. */
  id: string;
  status: "pending" | "sent" | "failed";
  /** Empty for a pending message until the client knows its user. */
  author: string;
  /** The latest body, unless it is erased. Any user can publish any JSON. */
  body?: Json;
  /** The body if it is a string, or else its `text` if that is one, or else empty. */
  text: string;
  erased: boolean;
  /** In an encrypted room, why it has no body. */
  unreadable?: Unreadable;
  /** The user has blocked its author. */
  blocked: boolean;
  /** The most frequent first. */
  reactions: readonly Reaction[];
  replies: number;
  /** The replies after the user's marker of this thread. It is absent if there are none. */
  unreadReplies?: number;
  /** The message mentions the user, or the whole room. */
  mentioned?: true;
  /** Oldest first. It is absent if there are none. */
  changes?: readonly MessageChange[];
  /** With the option `notices`: this is a change of a member or of the room's settings, which `body` describes. */
  notice?: "member" | "room";
  parent?: U64;
  seq?: U64;
  thread_seq?: U64;
  /** Unix nanoseconds. */
  time?: U64;
  edited?: { seq: U64; time: U64 };
  /** In a global room, once its entry has arrived. */
  origin?: Origin;
  /** Why it has failed, or why it is still pending. */
  error?: TigerChatError;
}

export function withBody(body: unknown): Pick<Message, "body" | "text"> {
  const text = typeof body === "string" ? body : (body as { text?: unknown } | null | undefined)?.text;
  return { body: body as Json | undefined, text: typeof text === "string" ? text : "" };
}

export function noticeOf({ kind }: Pick<RoomEvent, "kind">): Message["notice"] {
  return kind === Kind.member ? "member" : kind === Kind.room ? "room" : undefined;
}

export function isListed({ thread, replies, notices }: Selection, event: Pick<RoomEvent, "kind" | "parent" | "origin">): boolean {
  if (event.kind !== Kind.message) return notices && noticeOf(event) !== undefined && !event.origin?.superseded;
  return event.parent === thread || (thread === undefined && replies);
}

export function asErased(message: Message): Message {
  return { ...message, ...withBody(undefined), erased: true, edited: undefined, mentioned: undefined, reactions: [] };
}

export function toMessage(id: string, event: RoomEvent, blocked: ReadonlySet<string>): Message {
  const { author, parent, seq, thread_seq, time, edited, origin, erased = false } = event;
  const reactions = ranked((event.reactions ?? []).map(({ emoji, count, own = false }) => ({ emoji, count, own })));
  const replies = Number(event.replies ?? 0);
  return {
    id, status: "sent", author, ...withBody(event.body), erased, blocked: blocked.has(author), reactions, replies, parent, seq, thread_seq, time, edited, origin,
    unreadReplies: Number(event.unread_replies) || undefined, mentioned: event.mentioned || undefined, notice: noticeOf(event),
  };
}

export function withReaction(reactions: readonly Reaction[], { emoji, remove }: { emoji: string; remove?: boolean }, isOwn: boolean): Reaction[] {
  const old = findReaction(reactions, emoji) ?? { emoji, count: 0, own: false };
  const next = { emoji: old.emoji, count: old.count + (remove ? -1 : 1), own: isOwn ? !remove : old.own };
  return ranked([...reactions, next].filter((reaction) => reaction !== old && reaction.count > 0));
}

/** Totals are the same for all users, so `own` stays as it was. */
export function withTotals(reactions: readonly Reaction[], totals: MessageTotals): Reaction[] {
  return ranked(totals.reactions.map(({ emoji, count }) => ({ emoji, count, own: findReaction(reactions, emoji)?.own ?? false })));
}

export function countOwn(reactions: readonly Reaction[]): number {
  return reactions.filter((reaction) => reaction.own).length;
}

export function findReaction(reactions: readonly Reaction[], emoji: string): Reaction | undefined {
  return reactions.find((reaction) => emojiKey(reaction.emoji) === emojiKey(emoji));
}

function ranked(reactions: Reaction[]): Reaction[] {
  return reactions.sort((a, b) => b.count - a.count || (emojiKey(a.emoji) < emojiKey(b.emoji) ? -1 : 1));
}
