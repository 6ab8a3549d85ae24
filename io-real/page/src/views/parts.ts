// Small pieces that several views share.
import type { RoomKind } from "tigerchat";
import { type Child, h } from "../dom.js";
import { icon } from "../icons.js";
import type { Person } from "../model/people.js";
import type { Session } from "../model/session.js";
import { MENTION } from "../model/text.js";

const MARKUP = new RegExp(`(${/`[^`\n]+`|\bhttps?:\/\/[\x21-\x7e]*[\w/=#-]/.source}|${MENTION.source})`, "u");

export function face({ name, avatar }: Omit<Person, "user">): HTMLElement {
  const initials = name.split(/[-_. ]/).filter((word) => /^\P{N}/u.test(word)).slice(0, 2).map(([first]) => first);
  const element = h("span", { class: avatar ? "face avatar" : "face", "aria-hidden": "true", "data-initials": avatar ?? (initials.join("") || [...name][0])?.toUpperCase() });
  let hash = 0;
  for (const character of name) hash = (hash * 31 + character.codePointAt(0)!) % 65_521;
  // The golden angle gives similar names distant hues.
  element.style.setProperty("--hue", String(Math.round(hash * 137.508) % 360));
  return element;
}

export function roomIcon(kind: RoomKind, label: string): HTMLElement {
  return kind === "direct" ? face({ name: label }) : h("span", { class: "room-icon" }, icon(kind === "private" ? "lock" : "hash"));
}

/** The open room's kind and label, as far as they are known. */
export function describeRoom(session: Session): { kind: RoomKind; label: string } {
  const { room, info } = session.conversation;
  const listing = session.listing(room);
  if (room.startsWith("@")) return { kind: "direct", label: listing ? session.label(listing) : "Direct message" };
  return { kind: info?.kind ?? listing?.kind ?? "open", label: (info ?? listing)?.title || room };
}

export function plural(count: number, one: string, many = `${one}s`): string {
  return `${count} ${count === 1 ? one : many}`;
}

export function sizeText(bytes: number): string {
  return bytes < 1000 ? `${bytes} B` : bytes < 1e6 ? `${Math.round(bytes / 1000)} kB` : `${(bytes / 1e6).toFixed(1)} MB`;
}

export function save(blob: Blob, name: string): void {
  const href = URL.createObjectURL(blob);
  h("a", { href, download: name }).click();
  URL.revokeObjectURL(href);
}

export function dateOf(nanoseconds: string): Date {
  return new Date(Number(nanoseconds.slice(0, -6)));
}

/** Text with its web addresses as links, its `code` as code, and its mentions marked. */
export function richText(text: string): Child[] {
  return text.split(MARKUP).map((part, index) => {
    if (index % 2 === 0) return part;
    if (part.startsWith("@")) return h("span", { class: "mention" }, part);
    return part.startsWith("`") ? h("code", {}, part.slice(1, -1)) : h("a", { href: part, target: "_blank", rel: "noopener noreferrer" }, part);
  });
}
