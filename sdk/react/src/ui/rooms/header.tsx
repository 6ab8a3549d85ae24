// The content of the bar above a room's messages.
import type { ReactElement } from "react";
import { useConnectionState, usePresence } from "../../hooks.js";
import { Button, Icon } from "../base/buttons.js";
import { RoomIcon, useRoomName } from "../base/people.js";
import { useListing, useUi } from "../context.js";
import { Part } from "../parts.js";
import { useScope, useScopeMembers } from "./scope.js";

export function RoomHeader({ showsPeople, onTogglePeople }: { showsPeople: boolean; onTogglePeople: () => void }): ReactElement {
  const { texts } = useUi();
  const { room, info, isKnown, isEncrypted } = useScope();
  const members = useScopeMembers();
  const { count } = usePresence(room);
  const { status } = useConnectionState();
  const name = useRoomName(room, { ...useListing(room), ...info });
  const size = name.kind !== "direct" && members.count > 0 && ` · ${texts.memberCount(members.count)}`;

  return (
    <>
      <RoomIcon {...name} />
      <div className="tc-titles">
        <h1 className="tc-label"><bdi>{name.label}</bdi></h1>
        {isKnown && <p className="tc-label">{isEncrypted ? texts.encrypted : texts.kinds[name.kind]}{size}</p>}
      </div>
      <Part name="RoomStatus" props={{ room, label: name.label, encrypted: isEncrypted }}>
        <span className="tc-state" role="status" data-state={status}>{texts.connection[status]}</span>
      </Part>
      <Button className="tc-show-people" aria-label={texts.showPeople(count)} aria-expanded={showsPeople} onClick={onTogglePeople}><Icon name="people" />{count}</Button>
    </>
  );
}
