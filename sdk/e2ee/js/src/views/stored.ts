// The pages that a timeline shows without a connection.
import type { Message, TimelineOptions } from "tigerchat";
import type { Text } from "../stores/store.js";

function toMessage({ seq, time, author, parent }: Text, edit: Text | undefined): Message {
  return {
    id: `stored ${time}`, status: "sent", seq: String(seq), time, author, text: "", erased: false, blocked: false, reactions: [], replies: 0,
    ...(parent > 0 && { parent: String(parent) }),
    ...(edit && { edited: { seq: String(edit.seq), time: edit.time } }),
  };
}

/** The messages as the server would list them, without bodies. The store has no reactions. */
export async function storedPage(newestFirst: AsyncIterable<Text>, { thread, replies, pageSize = 50 }: TimelineOptions): Promise<Message[]> {
  const edits = new Map<number, Text>();
  const messages: Message[] = [];
  for await (const text of newestFirst) {
    if (messages.length === pageSize || text.seq <= Number(thread ?? 0)) break;

    const isListed = thread === undefined ? replies !== false || text.parent === 0 : text.parent === Number(thread);
    if (text.message !== text.seq) edits.set(text.message, edits.get(text.message) ?? text);
    else if (isListed) messages.push(toMessage(text, edits.get(text.seq)));
  }
  return messages.reverse();
}

/** The client's copy of a page may be ahead of the device, which cannot catch up without a connection. */
export function upTo(cursor: number, messages: readonly Message[]): Message[] {
  const known = messages.filter(({ seq }) => Number(seq) <= cursor);
  return known.map((message) => (Number(message.edited?.seq) > cursor ? { ...message, edited: undefined } : message));
}
