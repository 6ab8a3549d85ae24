// A timeline's messages as rows, with the dividers between them.
import { useState } from "react";
import type { Message } from "tigerchat";
import { useReadReceipts } from "../../hooks.js";
import { dateOf } from "../base/text.js";
import { useUi } from "../context.js";
import { useScope } from "../rooms/scope.js";
import { type MessageProps, MessageRow } from "./message.js";
import type { Row } from "./scroller.js";

/** Messages of one author within this time share a heading. */
const GROUP_MS = 300_000;
/** The key of the divider above the first unread message. */
export const UNREAD_ROW = "unread";

interface Window {
  messages: readonly Message[];
  hasOlder: boolean;
  hasNewer: boolean;
  firstUnread?: string;
}

function isSameDay(a: Date, b: Date): boolean {
  return a.getDate() === b.getDate() && a.getMonth() === b.getMonth() && a.getFullYear() === b.getFullYear();
}

/** The other members, by the last message that they have read. */
function useReaders({ messages, hasNewer }: Window): Map<Message, string[]> {
  const readers = new Map<Message, string[]>();
  for (const [user, read] of useReadReceipts(useScope().room).markers) {
    const last = messages.findLast(({ seq }) => Number(seq) <= Number(read));
    if (last && last.author !== user && !(hasNewer && last === messages.at(-1))) readers.set(last, [...(readers.get(last) ?? []), user]);
  }
  return readers;
}

export function useRows(window: Window, shared: Omit<MessageProps, "message">): Row[] {
  const { messages, hasOlder, firstUnread } = window;
  const { texts, lang } = useUi();
  const readers = useReaders(window);

  // A page's first message keeps its heading when the page above arrives, or its text would move.
  const [pageStarts] = useState(() => new Set<string>());
  if (hasOlder && messages[0]) pageStarts.add(messages[0].id);

  const rows: Row[] = [];
  for (const [index, message] of messages.entries()) {
    const previous = messages[index - 1];
    const date = message.time && dateOf(message.time);
    const before = previous?.time && dateOf(previous.time);

    if (date && (before ? !isSameDay(before, date) : !hasOlder && !shared.thread)) {
      const day = isSameDay(date, new Date()) ? texts.today : date.toLocaleDateString(lang, { dateStyle: "full" });
      rows.push({ key: `day ${message.id}`, content: <p className="tc-divider">{day}</p> });
    }
    if (firstUnread && message.seq === firstUnread) rows.push({ key: UNREAD_ROW, content: <p className="tc-divider tc-new">{texts.new}</p> });

    const isSoonAfter = Boolean(date && before && +date - +before < GROUP_MS);
    const continues = isSoonAfter && previous?.author === message.author && rows.at(-1)?.isMessage && !pageStarts.has(message.id);
    const content = <MessageRow {...shared} message={message} continues={continues} readers={shared.thread ? undefined : readers.get(message)} />;
    rows.push({ key: message.id, isMessage: true, content });
  }
  return rows;
}
