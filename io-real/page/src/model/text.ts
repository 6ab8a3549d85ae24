import type { Message } from "tigerchat";
import { attachmentsOf } from "tigerchat/attachments";

const MENTIONS_MAX = 50;
const UNREADABLE = {
  before_join: "This message was sent before this device joined.",
  missed_keys: "This device has missed the keys for this message.",
  invalid: "This message is not validly encrypted.",
};
/** No match is longer than a valid name. */
export const MENTION = /(?<!\S)@[\p{L}\p{N}_.-]{0,60}[\p{L}\p{N}]/gu;

export function mentionsIn(text: string): string[] {
  return [...new Set(text.match(MENTION))].slice(0, MENTIONS_MAX).map((mention) => mention.slice(1));
}

/** A body without text or files is shown as JSON. */
export function textOf({ text, body, unreadable }: Message): string {
  return unreadable ? UNREADABLE[unreadable] : text || (attachmentsOf(body).length > 0 ? "" : (JSON.stringify(body) ?? ""));
}

/** The text, followed by the names of the files. */
export function summaryOf(message: Message): string {
  return [textOf(message), ...attachmentsOf(message.body).map(({ name }) => name)].filter(Boolean).join(", ");
}
