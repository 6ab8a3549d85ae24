// A timeline whose changes share renders. In a flood of messages, rendering must leave time for receiving and typing.
import { useEffect, useMemo, useState } from "react";
import type { useTimeline } from "../../hooks.js";

const PAUSE_MS = { least: 16, most: 1000 };
/** The pause after a render, as a multiple of that render's time. */
const PAUSE_FACTOR = 3;

export type Timeline = ReturnType<typeof useTimeline>;

/** The same object until a pause has passed. Only new and changed messages wait: a jump or another status shows at once. */
export function usePaced(timeline: Timeline): Timeline {
  const { messages, status, error, cached, hasOlder, hasNewer, firstUnread, jumpTo } = timeline;
  const [turn, setTurn] = useState(0);
  const [rested, setRested] = useState<Timeline>();

  const shown = useMemo(() => ({
    ...timeline,
    jumpTo: (at: Parameters<typeof jumpTo>[0]) => jumpTo(at).then(() => setTurn((old) => old + 1)),
    start: performance.now(),
  }), [turn, status, error, cached, hasOlder, hasNewer, firstUnread, jumpTo]);

  useEffect(() => {
    const pause = Math.min(PAUSE_MS.most, Math.max(PAUSE_MS.least, PAUSE_FACTOR * (performance.now() - shown.start)));
    const timer = setTimeout(() => setRested(shown), pause);
    return () => clearTimeout(timer);
  }, [shown]);

  if (rested === shown && messages !== shown.messages) setTurn(turn + 1);
  return shown;
}
