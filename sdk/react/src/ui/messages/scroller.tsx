// A list that renders only the rows near the screen. TanStack Virtual keeps the reader's row in place while others come, go and change size.
import { defaultRangeExtractor, elementScroll, observeElementOffset, observeElementRect, Virtualizer, type VirtualizerOptions } from "@tanstack/virtual-core";
import { type KeyboardEvent, type ReactElement, type ReactNode, type RefObject, useCallback, useEffect, useId, useLayoutEffect, useReducer, useRef, useState } from "react";
import { flushSync } from "react-dom";
import { useUi } from "../context.js";

const ROW_ESTIMATE_PX = 48;
const ROWS_BEYOND_SCREEN = 10;
/** The space for the header, and for the first message's tools. */
const START_PX = 36;
const END_PX = 12;
/** Within this distance of an end, the next page is due. */
const NEAR_PX = 200;

export interface Row {
  key: string;
  /** The arrow keys stop at it. */
  isMessage?: boolean;
  content: ReactNode;
}

/** A place to scroll to, once for each object. Without a key it is the end. */
export interface Target {
  key?: string;
  align?: "start" | "center" | "auto";
  focus?: boolean;
}

export interface Edges {
  isNearStart: boolean;
  isNearEnd: boolean;
  isAtEnd: boolean;
}

interface ScrollerProps {
  label: string;
  rows: Row[];
  /** It is no row, because the list would stay at it when a page arrives. */
  header: ReactNode;
  target: Target | undefined;
  /** The last row is the newest one, so a reader at the end stays at the end. */
  isLive: boolean;
  onEdges: (edges: Edges) => void;
}

/** The library's own hook would make react-dom a required peer, also for an application that uses only the hooks. */
function useVirtualizer(element: RefObject<HTMLElement | null>, rows: Row[], pinned: string | undefined): Virtualizer<HTMLElement, HTMLElement> {
  const [, render] = useReducer((count: number) => count + 1, 0);
  const pinnedIndex = rows.findIndex(({ key }) => key === pinned);
  const options: VirtualizerOptions<HTMLElement, HTMLElement> = {
    count: rows.length,
    getItemKey: useCallback((index: number) => rows[index]!.key, [rows]),
    getScrollElement: () => element.current,
    estimateSize: () => ROW_ESTIMATE_PX,
    rangeExtractor: (range) => [...new Set([...defaultRangeExtractor(range), pinnedIndex])].filter((index) => index >= 0).sort((a, b) => a - b),
    overscan: ROWS_BEYOND_SCREEN,
    paddingStart: START_PX,
    paddingEnd: END_PX,
    scrollPaddingStart: START_PX,
    anchorTo: "end",
    observeElementRect,
    observeElementOffset,
    scrollToFn: elementScroll,
    // Rows must move in the frame in which the offset was corrected, but React refuses to flush during a commit.
    onChange: (_, isUrgent) => (isUrgent ? queueMicrotask(() => flushSync(render)) : render()),
  };

  const [virtualizer] = useState(() => new Virtualizer(options));
  virtualizer.setOptions(options);
  useLayoutEffect(() => virtualizer._didMount(), [virtualizer]);
  useLayoutEffect(() => virtualizer._willUpdate());
  return virtualizer;
}

/** The message to which a key moves the focus from the row `current`. */
function rowForKey(key: string, rows: Row[], current: string | undefined): Row | undefined {
  const messages = rows.filter(({ isMessage }) => isMessage);
  const at = messages.findIndex((row) => row.key === current);
  const last = messages.length - 1;
  const moves: Record<string, number> = { ArrowUp: at < 0 ? last : at - 1, ArrowDown: at < 0 ? last : at + 1, Home: 0, End: last };
  return messages[moves[key] ?? -1];
}

function keyOf(target: EventTarget): string | undefined {
  return (target as HTMLElement).closest<HTMLElement>(".tc-row")?.dataset.key;
}

function distanceFromEnd({ scrollHeight, scrollTop, clientHeight }: HTMLElement): number {
  return scrollHeight - scrollTop - clientHeight;
}

/** Scrolls to each new target, and follows the end while the reader is there. */
function usePosition(element: RefObject<HTMLElement | null>, { rows, target, isLive, onEdges }: ScrollerProps) {
  // The row with the focus stays rendered.
  const [pinned, pin] = useState<string>();
  const [settled, setSettled] = useState<Target>();
  const [toFocus, setToFocus] = useState<Target>();
  const virtualizer = useVirtualizer(element, rows, pinned);
  const { current: scroll } = useRef({ follows: false, top: 0 });

  function moveTo(place: Target, onSettled?: () => void): void {
    const index = rows.findIndex(({ key }) => key === place.key);
    scroll.follows = index < 0 && isLive;
    if (index < 0) return virtualizer.scrollToEnd({ onSettled });

    virtualizer.scrollToIndex(index, { align: place.align, onSettled });
    if (!place.focus) return;
    pin(place.key);
    setToFocus(place);
  }

  /** Only a move upwards leaves the end: growing content or a shrinking window does not. */
  function readPosition(): void {
    // A scroll event comes with the next frame. Preact delivers it even if the list is gone by then.
    if (!element.current) return;

    const { scrollTop, clientHeight } = element.current;
    const distance = distanceFromEnd(element.current);
    const isPlaced = target !== undefined && settled === target && clientHeight > 0;
    if (isPlaced && distance <= END_PX) scroll.follows = isLive;
    else if (isPlaced && scrollTop < scroll.top) scroll.follows = false;
    scroll.top = scrollTop;

    if (isPlaced) onEdges({ isNearStart: scrollTop < NEAR_PX, isNearEnd: distance < NEAR_PX, isAtEnd: scroll.follows });
  }

  useLayoutEffect(() => {
    if (target) moveTo(target, () => setSettled(target));
    else scroll.follows = false;
  }, [target]);

  useLayoutEffect(() => {
    scroll.follows &&= isLive;
    if (!scroll.follows) return;
    if (distanceFromEnd(element.current!) > 1) virtualizer.scrollToEnd();
    scroll.top = element.current!.scrollTop;
  }, [virtualizer.getTotalSize(), virtualizer.scrollRect?.height, rows.at(-1)?.key, isLive]);

  useLayoutEffect(() => {
    const message = toFocus && virtualizer.elementsCache.get(toFocus.key!)?.querySelector("article");
    if (!message) return;
    message.focus({ preventScroll: true });
    setToFocus(undefined);
  });

  useEffect(readPosition);
  return { virtualizer, moveTo, pin, readPosition };
}

export function Scroller(props: ScrollerProps): ReactElement {
  const { label, rows, header } = props;
  const { texts } = useUi();
  const hint = useId();
  const element = useRef<HTMLDivElement>(null);
  const { virtualizer, moveTo, pin, readPosition } = usePosition(element, props);

  function onKeyDown(event: KeyboardEvent): void {
    const next = rowForKey(event.key, rows, keyOf(event.target));
    if (!next || (event.target as Element).matches("input, textarea, select")) return;
    event.preventDefault();
    moveTo({ key: next.key, align: "auto", focus: true });
  }

  return (
    <div
      ref={element}
      className="tc-log"
      role="log"
      // Rows also appear by scrolling, so new messages are announced elsewhere.
      aria-live="off"
      aria-label={label}
      aria-describedby={hint}
      tabIndex={0}
      onScroll={readPosition}
      onKeyDown={onKeyDown}
      onFocus={({ target }) => pin(keyOf(target))}
    >
      <p id={hint} hidden>{texts.keys}</p>
      <div className="tc-rows" style={{ height: `${virtualizer.getTotalSize()}px` }}>
        {header}
        {virtualizer.getVirtualItems().map(({ key, index, start }) => (
          <div key={key} ref={virtualizer.measureElement} className="tc-row" data-key={key} data-index={index} style={{ top: `${start}px` }}>
            {rows[index]!.content}
          </div>
        ))}
      </div>
    </div>
  );
}
