// Turns a room's entries into what people see: messages with their edits, reactions and replies, and notes.
import { Kind, type RoomEvent } from "tigerchat";

/** Consecutive notes within five minutes share a line. */
const NOTES_JOINED_NS = 300e9;

export interface Message {
  event: RoomEvent;
  text: string;
  edited: boolean;
  erased: boolean;
  /** The users of each emoji. */
  reactions: Map<string, string[]>;
  replies: Message[];
}

export interface Note {
  event: RoomEvent;
  note: string;
}

export interface Folded {
  timeline: (Message | Note)[];
  messages: Map<string, Message>;
}

/** A member of a body, which may be any JSON. */
export function member(body: unknown, name: string): unknown {
  return typeof body === "object" && body !== null ? (body as Record<string, unknown>)[name] : undefined;
}

export function textOf(body: unknown): string {
  const text = member(body, "text") ?? body;
  return typeof text === "string" ? text : (JSON.stringify(body) ?? "");
}

/** `events` must have no gaps. A change always follows its message, so each message that is present is complete. */
export function fold(events: RoomEvent[]): Folded {
  const folded: Folded = { timeline: [], messages: new Map() };
  const roots = new Map<string | undefined, Message>();
  for (const event of events) {
    if (event.kind === Kind.message) {
      const message = { event, text: textOf(event.body), edited: false, erased: event.erased === true, reactions: new Map(), replies: [] };
      // A reply whose thread begins before the loaded entries stands in the timeline.
      const root = roots.get(event.parent);
      (root?.replies ?? folded.timeline).push(message);
      roots.set(event.seq, root ?? message);
      folded.messages.set(event.seq, message);
    } else if (event.kind === Kind.member || event.kind === Kind.room) {
      const note = describe(event);
      const last = folded.timeline.at(-1);
      if (note && last && "note" in last && Number(event.time) - Number(last.event.time) < NOTES_JOINED_NS) last.note += ` · ${note}`;
      else if (note) folded.timeline.push({ event, note });
    } else {
      const target = folded.messages.get(event.kind === Kind.erasure ? String(member(event.body, "erased")) : (event.parent ?? ""));
      if (target && !target.erased) change(target, event);
    }
  }
  return folded;
}

function change(message: Message, { kind, body, author, erased }: RoomEvent): void {
  if (kind === Kind.erasure) {
    Object.assign(message, { erased: true, edited: false, text: "", reactions: new Map() });
  } else if (kind === Kind.edit && !erased) {
    Object.assign(message, { edited: true, text: textOf(body) });
  } else if (kind === Kind.reaction && !erased) {
    const emoji = String(member(body, "emoji"));
    const users = (message.reactions.get(emoji) ?? []).filter((user) => user !== author);
    if (!member(body, "remove")) users.push(author);
    if (users.length > 0) message.reactions.set(emoji, users);
    else message.reactions.delete(emoji);
  }
}

function describe({ kind, author, body }: RoomEvent): string | undefined {
  if (kind === Kind.room) {
    const created = member(body, "kind");
    if (created === "direct") return undefined;
    return created ? `${author} created the room` : `${author} changed the room's settings`;
  }
  const [user, role] = [String(member(body, "user")), member(body, "role")];
  if (role === "none") return user === author ? `${user} left` : `${author} removed ${user}`;
  if (role === "banned") return `${author} banned ${user}`;
  if (role === "member") return user === author ? `${user} joined` : `${author} added ${user}`;
  if (typeof role === "string") return `${author} made ${user} ${role === "owner" ? "an" : "a"} ${role}`;
  return `${author} ${member(body, "muted") ? "muted" : "unmuted"} ${user}`;
}
