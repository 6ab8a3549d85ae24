// Where a message list is in its timeline: jumps, pages, and the read marker.
import { useEffect, useMemo, useRef, useState } from "react";
import { useIsPageVisible } from "../base/dom.js";
import { useUi } from "../context.js";
import { useScope } from "../rooms/scope.js";
import type { MessageListProps } from "./list.js";
import type { Timeline } from "./paced.js";
import { UNREAD_ROW } from "./rows.js";
import type { Edges, Target } from "./scroller.js";

interface Goal {
  at: string;
  /** The place stands for a message that is in a thread or is gone, so it takes no focus. */
  isSubstitute?: boolean;
}

/** The row to scroll to, and a function that chooses another. */
export function useTarget(timeline: Timeline, { room, thread, at = "unread", onOpenThread }: MessageListProps) {
  const { client, texts, notify, attempt } = useUi();
  const { messages, status, firstUnread, hasNewer, jumpTo } = timeline;
  const [goal, setGoal] = useState<Goal>({ at });

  // Later messages must not move the list, so they are no dependency.
  const target = useMemo<Target & { isMissing?: boolean }>(() => {
    if (status !== "ready" || goal.at === "end") return {};
    if (goal.at === "unread") return { key: UNREAD_ROW, align: "start" };

    const nearest = messages.find(({ seq }) => seq === goal.at) ?? messages.find(({ seq }) => Number(seq) > Number(goal.at));
    const isMissing = nearest?.seq !== goal.at;
    return { key: nearest?.id, align: "center", focus: !isMissing && !goal.isSubstitute, isMissing };
  }, [goal, status, goal.at === "unread" && firstUnread]);

  async function jump(next: Goal): Promise<void> {
    if (next.at === "end" ? hasNewer : !messages.some(({ seq }) => seq === next.at)) await jumpTo(next.at);
    setGoal(next);
  }

  /** A list without replies lacks a message that is in a thread. */
  async function findInThread(seq: string): Promise<void> {
    const [entry] = thread ? [] : (await client.history(room, { from: seq, limit: 1 })).messages;
    if (entry?.seq !== seq || !entry.parent || !onOpenThread) return notify(texts.gone);

    onOpenThread(entry.parent, seq);
    await jump({ at: entry.parent, isSubstitute: true });
  }

  const isSeeking = target.isMissing && !goal.isSubstitute;
  useEffect(() => {
    if (isSeeking) attempt(findInThread(goal.at).finally(() => setGoal((old) => (old === goal ? { ...goal, isSubstitute: true } : old))));
  }, [target]);

  // A list that rested at its end meanwhile would be marked as read.
  return { target: isSeeking ? undefined : target, show: (at: string): void => attempt(jump({ at })) };
}

/** Loads pages near the list's ends, and marks the timeline as read while the user can see its end. */
export function usePaging(timeline: Timeline, background: boolean | undefined) {
  const { attempt } = useUi();
  const role = useScope().info?.role;
  const isVisible = useIsPageVisible() && !background;
  const [isAtEnd, setAtEnd] = useState(true);
  // It stays set after a failure, so that only the button repeats the read.
  const isPaused = useRef(false);
  const refusedIn = useRef("");

  /** A refusal renders the list again, so only another message or role repeats the attempt. */
  function markRead(): void {
    const situation = `${role} ${timeline.messages.at(-1)?.id}`;
    if (role !== "none" && situation !== refusedIn.current) timeline.markRead().catch(() => (refusedIn.current = situation));
  }

  function load(page: () => Promise<void>): void {
    isPaused.current = true;
    attempt(page().then(() => (isPaused.current = false)));
  }

  function onEdges(edges: Edges): void {
    setAtEnd(edges.isAtEnd);
    if (timeline.status !== "ready" || timeline.cached) return;

    if (!isPaused.current && edges.isNearStart && timeline.hasOlder) load(timeline.loadOlder);
    if (!isPaused.current && edges.isNearEnd && timeline.hasNewer) load(timeline.loadNewer);
    if (edges.isAtEnd && isVisible) markRead();
  }

  return { isAtEnd, load, onEdges };
}
