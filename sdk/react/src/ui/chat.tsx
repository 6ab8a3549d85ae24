// A complete chat: the room list, a room, and a thread or the room's people.
import { type KeyboardEvent, type ReactElement, useLayoutEffect, useRef, useState } from "react";
import { useFailed } from "../hooks.js";
import { IconButton } from "./base/buttons.js";
import { classes, focusInput, inertIf, isForInputMethod, isTouchScreen } from "./base/dom.js";
import { Composer } from "./composer/composer.js";
import { useInboxes, useUi } from "./context.js";
import { type Layout, useLayout } from "./layout.js";
import { MessageList, Problem } from "./messages/list.js";
import { Panel, ThreadPanel } from "./panel.js";
import { Part } from "./parts.js";
import { RoomDetails } from "./rooms/details.js";
import { RoomHeader } from "./rooms/header.js";
import { RoomList } from "./rooms/list.js";
import { InRoom } from "./rooms/scope.js";
import { ChatRoot, type ChatRootProps } from "./root.js";
import { SearchBox } from "./search.js";

interface Navigation {
  /** The room to open, at first and whenever this changes. The default is the most recently active one. */
  room?: string;
  /** The `seq` of the message of `room` to show, as for a link or a notification. */
  at?: string;
  /** The user has chosen a room or, without one, has left or deleted the open room. */
  onRoomChange?: (room: string | undefined) => void;
  /** Focuses the message box at the start, for a chat that fills the page. */
  autoFocus?: boolean;
}

export type ChatProps = ChatRootProps & Navigation;

interface Visit {
  room?: string;
  at?: string;
  /** The room that the user has just left, which the inbox may still list. */
  left?: string;
  /** Counts the user's choices. Each opens the room again. */
  number: number;
}

interface ColumnProps {
  visit: Visit;
  layout: Layout;
  onSelect: (room?: string, at?: string) => void;
}

export function Chat({ room, at, onRoomChange, autoFocus, children, ...root }: ChatProps): ReactElement {
  return <ChatRoot {...root}><Columns room={room} at={at} onRoomChange={onRoomChange} autoFocus={autoFocus} />{children}</ChatRoot>;
}

function Columns({ room, at, onRoomChange, autoFocus }: Navigation): ReactElement {
  const { inbox } = useInboxes();
  const element = useRef<HTMLDivElement>(null);
  const [visit, setVisit] = useState<Visit>({ room, at, number: 0 });
  const layout = useLayout(element, visit.room);

  // A prop that only repeats the user's choice must not undo a jump.
  useLayoutEffect(() => setVisit((old) => (room === old.room && !at ? old : { ...old, room, at })), [room, at]);
  const fallback = visit.room ? undefined : (room ?? inbox.rooms.find((item) => item.room !== visit.left)?.room);
  useLayoutEffect(() => void (fallback && setVisit((old) => ({ ...old, room: old.room ?? fallback }))), [fallback]);
  useLayoutEffect(() => {
    if (((autoFocus && !isTouchScreen()) || visit.number > 0) && !visit.at) focusInput(element.current);
  }, [visit.number, Boolean(visit.room)]);

  function select(next?: string, seq?: string): void {
    setVisit((old) => ({ room: next, at: seq, left: next ? undefined : old.room, number: old.number + 1 }));
    layout.uncover();
    onRoomChange?.(next);
  }

  function onKeyDown(event: KeyboardEvent): void {
    if (event.key === "Escape" && !event.defaultPrevented && !isForInputMethod(event)) layout.dismiss();
  }

  const column = { visit, layout, onSelect: select };
  return (
    <div ref={element} className="tc-chat" onKeyDown={onKeyDown}>
      <Sidebar {...column} />
      {visit.room ? <InRoom key={visit.number} room={visit.room}><Room {...column} room={visit.room} /></InRoom> : <NoRoom layout={layout} />}
      {(layout.showsMenu || layout.panelCovers) && <div className="tc-scrim" onClick={layout.dismiss} />}
    </div>
  );
}

function Sidebar({ visit, layout, onSelect }: ColumnProps): ReactElement {
  const { texts } = useUi();
  const { unread } = useInboxes().inbox;
  return (
    <nav ref={inertIf(layout.panelCovers)} className={classes("tc-side", layout.showsMenu && "tc-open")} aria-label={texts.rooms}>
      {!layout.isPhone && <button type="button" className="tc-skip" onClick={({ currentTarget }) => focusInput(currentTarget.closest(".tc-chat"))}>{texts.skip}</button>}
      <div className="tc-brand">
        <Part name="SidebarHeader" props={{ unread }}>{texts.title}</Part>
        {layout.isPhone && <IconButton icon="close" className="tc-close-menu" label={texts.closeMenu} onClick={() => layout.setMenu(false)} />}
      </div>
      <SearchBox onSelect={onSelect} />
      <RoomList room={visit.room} onSelect={onSelect} />
      <Part name="SidebarFooter" props={{}} />
    </nav>
  );
}

function MenuButton({ layout }: { layout: Layout }): ReactElement {
  const { texts } = useUi();
  const { unread } = useInboxes().inbox;
  const { failed } = useFailed(useUi());
  const className = classes("tc-menu", unread + failed.length > 0 && "tc-unread");
  return <IconButton icon="menu" className={className} label={texts.openMenu(unread)} aria-expanded={layout.showsMenu} onClick={() => layout.setMenu(true)} />;
}

function Room({ room, visit, layout, onSelect }: ColumnProps & { room: string }): ReactElement {
  const { texts } = useUi();
  const { thread, showsPeople } = layout;
  const isCovered = layout.showsMenu || layout.panelCovers;
  return (
    <>
      <section ref={inertIf(isCovered)} className="tc-main" aria-label={texts.title}>
        <div className="tc-bar">
          {layout.isPhone && <MenuButton layout={layout} />}
          <RoomHeader showsPeople={showsPeople} onTogglePeople={() => layout.setPeople(!showsPeople)} />
        </div>
        <MessageList room={room} at={visit.at} background={isCovered} onOpenThread={layout.openThread} />
        <Composer room={room} />
      </section>
      {thread && <ThreadPanel room={room} thread={thread.seq} at={thread.at} onOpenThread={layout.openThread} onClose={layout.closeThread} />}
      {showsPeople && <Panel title={texts.people} onClose={() => layout.setPeople(false)}><RoomDetails onSelect={onSelect} /></Panel>}
    </>
  );
}

function NoRoom({ layout }: { layout: Layout }): ReactElement {
  const { texts } = useUi();
  const { status, error } = useInboxes().inbox;
  return (
    <section ref={inertIf(layout.showsMenu)} className="tc-main" aria-label={texts.title}>
      <div className="tc-bar">{layout.isPhone && <MenuButton layout={layout} />}<h1 className="tc-label">{texts.title}</h1></div>
      {error ? <Problem error={error} /> : <div className="tc-start tc-problem"><p>{status === "ready" ? texts.noRoom : texts.loading}</p></div>}
    </section>
  );
}
