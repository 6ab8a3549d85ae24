// Users' text.
//
// Invariant: it becomes only text nodes, and links to http and https addresses.
import type { ReactNode } from "react";
import type { Message } from "tigerchat";
import { attachmentsOf } from "tigerchat/attachments";
import type { Texts } from "../texts.js";

const MENTIONS_MAX = 50;
/** User ids from identity providers have `|`, `:` and `@`. No match is longer than a valid name. */
const MENTION = /(?<!\S)@[\p{L}\p{M}\p{N}_.|:@+-]{0,60}[\p{L}\p{M}\p{N}]/u;
const CODE = /`[^`\n]+`/;
/** Letters of scripts that put spaces between words. In other scripts, the sentence may continue directly after an address. */
const LETTER = String.raw`\p{sc=Latin}\p{sc=Cyrillic}\p{sc=Greek}\p{sc=Hebrew}\p{sc=Devanagari}\u0621-\u0652`;
/** It ends with a bracket only if it has opened one. */
const LINK = String.raw`\bhttps?://[\x21-\x7e${LETTER}]*[\w/=#${LETTER}-](?:(?<=\([^\s():]*)\))?`;
const MARKUP = new RegExp(`(${CODE.source}|${LINK}|${MENTION.source})`, "u");

/** The name that mentions all members. */
export const EVERYONE = "room";

type Content = Partial<Pick<Message, "erased" | "blocked" | "unreadable">> & { body?: unknown };

/** Those that `richText` marks, so none inside code. */
export function mentionsIn(text: string): string[] {
  const marked = text.split(MARKUP).filter((part, index) => index % 2 === 1 && part.startsWith("@"));
  return [...new Set(marked)].slice(0, MENTIONS_MAX).map((mention) => mention.slice(1));
}

/** What stands in place of a body that is not shown. */
export function coverOf({ erased, blocked, unreadable }: Content, texts: Texts): string | undefined {
  if (erased) return texts.erased;
  return blocked ? texts.blocked : unreadable && texts.unreadable[unreadable];
}

/** The warning that an encrypted message may not be its author's. It gives a user id, because anyone can choose any display name. */
export function warningOf({ identity, approved, forwarded_by }: Message, texts: Texts): string | undefined {
  if (forwarded_by) return texts.forwardedBy(forwarded_by);
  return identity && !approved ? texts.unapproved : undefined;
}

/** The summary of a message for screen readers, behind its warning. */
export function labelOf(message: Message, texts: Texts): string {
  return [warningOf(message, texts), summaryOf(message, texts)].filter(Boolean).join(": ");
}

/** A body without text or files is shown as JSON. */
export function textOf({ body }: Content): string {
  const text = typeof body === "string" ? body : (body as { text?: unknown } | null | undefined)?.text;
  if (typeof text === "string") return text;
  return attachmentsOf(body).length > 0 ? "" : (JSON.stringify(body) ?? "");
}

/** The text, followed by the names of the files. */
export function summaryOf(content: Content, texts: Texts): string {
  return coverOf(content, texts) ?? [textOf(content), ...attachmentsOf(content.body).map(({ name }) => name)].filter(Boolean).join(", ");
}

export function dateOf(nanoseconds: string): Date {
  return new Date(Number(nanoseconds.slice(0, -6)));
}

/** Text with its web addresses as links, its `code` as code, and its mentions marked. */
export function richText(text: string): ReactNode[] {
  return text.split(MARKUP).map((part, index) => {
    if (index % 2 === 0) return part;
    if (part.startsWith("@")) return <bdi key={index} className="tc-mention">{part}</bdi>;
    if (part.startsWith("`")) return <code key={index} dir="ltr">{part.slice(1, -1)}</code>;
    return <a key={index} dir="ltr" href={part} target="_blank" rel="noopener noreferrer">{part}</a>;
  });
}
