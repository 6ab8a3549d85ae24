// Turns a room's entries into what people see: messages with their edits, reactions and replies, and notes.
import { emojiKey, Kind, type RoomEvent } from "tigerchat";

/** Consecutive notes within five minutes share a line. */
const NOTES_JOINED_NS = 300e9;

export interface Message {
  event: RoomEvent;
  text: string;
  edited: boolean;
  erased: boolean;
  /** The users of each emoji, under the form that its first user sent. */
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

/** The form under which a message has this emoji, or else the emoji itself. */
export function shownForm({ reactions }: Message, emoji: string): string {
  const key = emojiKey(emoji);
  return [...reactions.keys()].find((shown) => emojiKey(shown) === key) ?? emoji;
}

/** The entry that an erasure names. */
export function erasedSeq({ kind, body }: RoomEvent): string | undefined {
  return kind === Kind.erasure ? String(member(body, "erased")) : undefined;
}

/** `events` must have no gaps. A change always follows its message, so each message that is present is complete. */
export function fold(events: RoomEvent[]): Folded {
  const folded: Folded = { timeline: [], messages: new Map() };
  const roots = new Map<string | undefined, Message>();
  const bySeq = new Map<string | undefined, RoomEvent>(events.map((event) => [event.seq, event]));
  // An entry that arrived before its erasure still has its body.
  const erasures = new Set(events.map(erasedSeq));
  for (const event of events) {
    const isErased = event.erased === true || erasures.has(event.seq);
    if (event.kind === Kind.message) {
      const message = { event, text: isErased ? "" : textOf(event.body), edited: false, erased: isErased, reactions: new Map(), replies: [] };
      // A reply whose thread begins before the loaded entries stands in the timeline.
      const root = roots.get(event.parent);
      (root?.replies ?? folded.timeline).push(message);
      roots.set(event.seq, root ?? message);
      folded.messages.set(event.seq, message);
    } else if (event.kind === Kind.member || event.kind === Kind.room) {
      const note = isErased ? undefined : describe(event);
      const last = folded.timeline.at(-1);
      if (note && last && "note" in last && Number(event.time) - Number(last.event.time) < NOTES_JOINED_NS) last.note += ` · ${note}`;
      else if (note) folded.timeline.push({ event, note });
    } else {
      const subject = bySeq.get(erasedSeq(event)) ?? event;
      const target = folded.messages.get(subject.parent ?? "");
      if (!target || target.erased || subject.erased) continue;
      if (event.kind === Kind.edit && !isErased) Object.assign(target, { edited: true, text: textOf(event.body) });
      else if (event.kind === Kind.reaction) react(target, event, !isErased && !member(event.body, "remove"));
      // Erasing an entry that added a reaction takes it back, also if a later entry has added it again.
      else if (subject.kind === Kind.reaction && !member(subject.body, "remove")) react(target, subject, false);
    }
  }
  return folded;
}

function react(message: Message, { body, author }: RoomEvent, isOn: boolean): void {
  const emoji = shownForm(message, String(member(body, "emoji")));
  const users = (message.reactions.get(emoji) ?? []).filter((user) => user !== author);
  if (isOn) users.push(author);
  if (users.length > 0) message.reactions.set(emoji, users);
  else message.reactions.delete(emoji);
}

function describe({ kind, author, body }: RoomEvent): string | undefined {
  if (kind === Kind.room) {
    const created = member(body, "kind");
    if (created === "direct") return undefined;
    return created ? `${author} created the room` : `${author} changed the room's settings`;
  }
  const [user, muted] = [String(member(body, "user")), member(body, "muted")];
  // An entry with neither a role nor a mute adds a member.
  const role = member(body, "role") ?? (muted === undefined ? "member" : undefined);
  if (role === "none") return user === author ? `${user} left` : `${author} removed ${user}`;
  if (role === "banned") return `${author} banned ${user}`;
  if (role === "member") return user === author ? `${user} joined` : `${author} added ${user}`;
  if (typeof role === "string") return `${author} made ${user} ${role === "owner" ? "an" : "a"} ${role}`;
  return `${author} ${muted ? "muted" : "unmuted"} ${user}`;
}
