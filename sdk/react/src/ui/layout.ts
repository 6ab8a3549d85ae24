// Which of the three columns are shown, and where the focus goes when that changes. In a small space the outer columns cover the room.
import { type RefObject, useCallback, useLayoutEffect, useState } from "react";
import { focusInput } from "./base/dom.js";

// styles/layout.css has the same widths.
const PHONE_REM = 46;
const NARROW_REM = 68;

type Width = "phone" | "narrow" | "wide";

interface Columns {
  menu?: boolean;
  people?: boolean;
  thread?: { room: string | undefined; seq: string; at?: string };
  /** Runs once the columns are rendered. */
  moveFocus?: (chat: HTMLElement) => void;
}

/** Focuses the first of these that exists. */
const focusOn = (...selectors: string[]) => (chat: HTMLElement) => selectors.map((selector) => chat.querySelector<HTMLElement>(selector)).find(Boolean)?.focus();

function useWidth(element: RefObject<HTMLElement | null>): Width | undefined {
  const [width, setWidth] = useState<Width>();
  useLayoutEffect(() => {
    const chat = element.current!;
    function measure(): void {
      const rem = chat.clientWidth / parseFloat(getComputedStyle(document.documentElement).fontSize);
      setWidth(rem <= PHONE_REM ? "phone" : rem <= NARROW_REM ? "narrow" : "wide");
    }

    measure();
    const observer = new ResizeObserver(measure);
    observer.observe(chat);
    return () => observer.disconnect();
  }, [element]);
  return width;
}

export function useLayout(element: RefObject<HTMLElement | null>, room: string | undefined) {
  const width = useWidth(element);
  const isWide = width === "wide";
  const [columns, setColumns] = useState<Columns>({});
  const change = (next: Columns): void => setColumns((old) => ({ ...old, ...next }));
  useLayoutEffect(() => change({ menu: false, people: isWide }), [width]);
  useLayoutEffect(() => void columns.moveFocus?.(element.current!), [columns.moveFocus]);

  const thread = columns.thread?.room === room ? columns.thread : undefined;
  const showsMenu = Boolean(columns.menu);
  const showsPeople = Boolean(room && columns.people && !thread);
  const panelCovers = !isWide && (showsPeople || thread !== undefined);

  const setMenu = (menu: boolean): void => change({ menu, moveFocus: focusOn(menu ? ".tc-close-menu" : ".tc-menu") });
  const setPeople = (people: boolean): void => change({ people, thread: undefined, moveFocus: focusOn(people ? ".tc-panel h2" : ".tc-show-people") });
  const closeThread = (): void => change({ thread: undefined, moveFocus: focusOn(`.tc-main [data-seq="${thread?.seq}"]`, ".tc-log") });
  const openThread = useCallback((seq: string, at?: string): void => {
    change({ thread: { room, seq, at }, moveFocus: (chat) => at ?? focusInput(chat.querySelector(".tc-thread")) });
  }, [room]);

  function uncover(): void {
    change({ menu: false, people: isWide && columns.people, thread: undefined });
  }

  function dismiss(): void {
    if (showsMenu) setMenu(false);
    else if (thread) closeThread();
    else if (panelCovers) setPeople(false);
  }

  return { isPhone: width === "phone", thread, showsMenu, showsPeople, panelCovers, setMenu, setPeople, openThread, closeThread, uncover, dismiss };
}

export type Layout = ReturnType<typeof useLayout>;
