// The user's rooms, the most recently active first.
import type { ReactElement } from "react";
import type { InboxRoom } from "tigerchat";
import { useFailed } from "../../hooks.js";
import { Button, Icon, IconButton } from "../base/buttons.js";
import { classes } from "../base/dom.js";
import { RoomIcon, useRoomName } from "../base/people.js";
import { summaryOf } from "../base/text.js";
import { type Inboxes, useInboxes, useUi } from "../context.js";
import { FailuresDialog } from "../messages/failures.js";
import { Part } from "../parts.js";
import { NewDirectDialog, NewRoomDialog } from "./dialogs.js";

const BADGE_MAX = 99;

export interface RoomListProps {
  /** The room that is open. */
  room?: string;
  onSelect: (room: string) => void;
}

export function RoomList({ room, onSelect }: RoomListProps): ReactElement {
  const { texts, attempt, showDialog } = useUi();
  const { inbox, hidden } = useInboxes();
  const { failed } = useFailed(useUi());

  const list = (label: string, items: readonly InboxRoom[]): ReactElement => (
    <ul aria-label={label}>{items.map((item) => <RoomItem key={item.room} item={item} isCurrent={item.room === room} onSelect={onSelect} />)}</ul>
  );
  const more = ({ hasMore, loadMore }: Inboxes["inbox"]) => hasMore && <button type="button" className="tc-room" onClick={() => attempt(loadMore())}>{texts.more}</button>;

  function section(direct: boolean): ReactElement {
    const title = direct ? texts.directs : texts.rooms;
    const NewDialog = direct ? NewDirectDialog : NewRoomDialog;
    return (
      <>
        <div className="tc-heading">
          <h2>{title}</h2>
          <Part name="NewRoom" props={{ direct }}>
            <IconButton icon="plus" label={direct ? texts.newDirect : texts.newRoom} onClick={() => showDialog(<NewDialog near={room} onDone={onSelect} />)} />
          </Part>
        </div>
        {list(title, inbox.rooms.filter(({ kind }) => direct === (kind === "direct")))}
      </>
    );
  }

  return (
    <div className="tc-rooms">
      <div role="status">{failed.length > 0 && <Button className="tc-unsent" onClick={() => showDialog(<FailuresDialog />)}>{texts.unsent(failed.length)}</Button>}</div>
      {section(false)}
      {section(true)}
      {more(inbox)}
      {hidden.rooms.length > 0 && <details><summary>{texts.hiddenRooms}</summary>{list(texts.hiddenRooms, hidden.rooms)}{more(hidden)}</details>}
    </div>
  );
}

function RoomItem({ item, isCurrent, onSelect }: { item: InboxRoom; isCurrent: boolean } & RoomListProps): ReactElement {
  const { texts, isEncrypted } = useUi();
  const { room, kind, silenced, hidden, notify, last } = item;
  const name = useRoomName(room, item);
  const mentions = silenced || hidden ? 0 : (item.mentions ?? 0);
  const unread = silenced || hidden || notify === "mentions" ? 0 : item.unread;
  const facts = [name.label, kind === "private" && texts.private, silenced && texts.muted, unread && texts.unread(unread), mentions && texts.mentions(mentions)];
  const preview = item.encrypted || isEncrypted(room) ? texts.encrypted : last && summaryOf(last, texts);

  return (
    <li className={classes("tc-room", isCurrent && "tc-current", unread + mentions > 0 && "tc-unread")}>
      {/* The button covers the row, so that its name stays short and the last message is read after it. */}
      <button type="button" className="tc-cover" aria-label={facts.filter(Boolean).join(", ")} aria-current={isCurrent ? "page" : undefined} onClick={() => onSelect(room)} />
      <Part name="RoomItem" props={{ item, label: name.label }}>
        <RoomIcon {...name} />
        <span className="tc-label"><bdi aria-hidden="true">{name.label}</bdi>{preview && <small dir="auto">{preview}</small>}</span>
        {silenced && <Icon name="muted" />}
        {mentions > 0 && <span className="tc-badge" aria-hidden="true" data-count="@" />}
        {unread > 0 && <span className="tc-badge" aria-hidden="true" data-count={unread > BADGE_MAX ? `${BADGE_MAX}+` : unread} />}
      </Part>
      {kind === "direct" && <span className="tc-unseen" aria-live="polite">{unread > 0 && !isCurrent && <span key={unread}>{texts.newDirectFrom(name.label)}</span>}</span>}
    </li>
  );
}
