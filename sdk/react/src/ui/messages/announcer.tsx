// New messages for screen readers. It renders them from the timeline, so an erasure also removes their text here.
import { type ReactElement, useState } from "react";
import type { Message } from "tigerchat";
import { usePeople } from "../base/people.js";
import { coverOf, labelOf, summaryOf } from "../base/text.js";
import { useUi } from "../context.js";

const ANNOUNCED_MAX = 5;

/** Mount it when the timeline has reached its end: it announces only what follows. */
export function Announcer({ messages }: { messages: readonly Message[] }): ReactElement {
  const { texts, user } = useUi();
  const [known] = useState(() => Math.max(0, ...messages.map(({ seq }) => Number(seq ?? 0))));
  const added = messages.filter((message) => Number(message.seq) > known && message.author !== user && !coverOf(message, texts)).slice(-ANNOUNCED_MAX);
  const authors = usePeople(added.map(({ author }) => author));
  const threads = messages.filter(({ unreadReplies }) => unreadReplies).slice(-ANNOUNCED_MAX);

  return (
    <div className="tc-unseen tc-announcer" aria-live="polite" aria-relevant="additions">
      {added.map((message, index) => <p key={message.id}>{`${authors[index]!.name}: ${labelOf(message, texts)}`}</p>)}
      {threads.map((message) => <p key={`${message.id} ${message.replies}`}>{texts.newReply(summaryOf(message, texts))}</p>)}
    </div>
  );
}
