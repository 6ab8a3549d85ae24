// A list without replies must not mark a mention in a thread as read, because nothing else would lead the user to it.
import { useEffect, useState } from "react";
import type { Client, Message } from "tigerchat";
import { useUi } from "../context.js";
import { useScope } from "../rooms/scope.js";

interface Mentions {
  /** The first unread mention. */
  first: string | undefined;
  /** It is a reply that the user has not seen. */
  isInThread: boolean;
  /** The highest position that the list may mark as read. */
  readLimit: number;
  /** The user has asked for the first mention, so the marker may pass it. */
  pass: () => void;
}

async function isUnreadReply(client: Client, room: string, seq: string): Promise<boolean> {
  // A push raises no floor, so a local read could be older than the mention.
  const query = { limit: 1, consistency: "linearizable" } as const;
  const [entry] = (await client.history(room, { ...query, from: seq })).messages;
  if (entry?.seq !== seq || !entry.parent) return false;

  const { read } = await client.history(room, { ...query, thread: entry.parent, around_unread: true });
  return Number(read) < Number(seq);
}

export function useMentions(messages: readonly Message[], hasReplies: boolean): Mentions {
  const { client } = useUi();
  const { room, info } = useScope();
  const [passed, setPassed] = useState<string>();
  const [held, setHeld] = useState<string>();

  const first = info?.first_mention;
  // The state of a hidden room is not pushed.
  const isLimited = !hasReplies && !info?.hidden && client.features.includes("attention");
  const isInDoubt = isLimited && first !== undefined && first !== passed && !messages.some(({ seq }) => seq === first);

  useEffect(() => {
    if (!isInDoubt) return;

    let isCurrent = true;
    const check = async (): Promise<void> => {
      // After a failure, the user decides.
      const isUnread = await isUnreadReply(client, room, first).catch(() => true);
      if (isCurrent) (isUnread ? setHeld : setPassed)(first);
    };

    void check();
    const stop = client.on("thread_read", (marker) => marker.room === room && void check());
    return () => {
      isCurrent = false;
      stop();
    };
  }, [client, room, first, isInDoubt]);

  // Any entry after the known head may be a mention, and so may any after the first of several mentions.
  let readLimit = Infinity;
  if (isInDoubt) readLimit = Number(first) - 1;
  else if (isLimited) readLimit = Number((info?.mentions ?? 0) > 1 ? first : (info?.head ?? 0));

  return { first, isInThread: isInDoubt && first === held, readLimit, pass: () => setPassed(first) };
}
