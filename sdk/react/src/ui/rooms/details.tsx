// A room's people, and the user's settings for it.
import type { ReactElement } from "react";
import type { InboxChange, RoomInfo } from "tigerchat";
import { useBlocks, usePresence } from "../../hooks.js";
import { Button, IconButton } from "../base/buttons.js";
import { Dialog } from "../base/dialog.js";
import { Avatar, usePerson } from "../base/people.js";
import { useListing, useUi } from "../context.js";
import { Part } from "../parts.js";
import { NamesField, splitNames } from "./dialogs.js";
import { useScope, useScopeMembers } from "./scope.js";

interface DetailsProps {
  /** Without a room, the user has left this one. */
  onSelect: (room?: string) => void;
}

export function RoomDetails({ onSelect }: DetailsProps): ReactElement {
  const { texts, attempt } = useUi();
  const { room, info } = useScope();
  const { members, hasMore, loadMore } = useScopeMembers();
  const here = new Set(usePresence(room).users);
  const roles = new Map(members.map(({ user, role }) => [user, role]));
  const users = [...new Set([...here, ...roles.keys()])].sort((a, b) => Number(here.has(b)) - Number(here.has(a)) || a.localeCompare(b));

  return (
    <div className="tc-details">
      <ul className="tc-people">{users.map((user) => <PersonItem key={user} user={user} role={roles.get(user)} isHere={here.has(user)} onSelect={onSelect} />)}</ul>
      <div className="tc-actions">
        {hasMore && <Button onClick={() => attempt(loadMore())}>{texts.more}</Button>}
        {info && info.role !== "none" && (
          <Part name="RoomActions" props={{ room }}>
            <InboxSettings info={info} />
            {(info.kind !== "direct" || members.length > 2) && <Membership info={info} onSelect={onSelect} />}
          </Part>
        )}
      </div>
    </div>
  );
}

function PersonItem({ user, role = "member", isHere, onSelect }: { user: string; role?: string; isHere: boolean } & DetailsProps): ReactElement {
  const { client, texts, attempt, showDialog, user: self } = useUi();
  const { room, info, canModerate } = useScope();
  const { name } = usePerson(user);
  const isBlocked = useBlocks().users.has(user);
  const verb = isBlocked ? "unblock" : "block";
  const standing = user === self ? "self" : isBlocked ? "blocked" : isHere ? "here" : "away";
  const facts = [name !== user && `@${user}`, texts.standing[standing], role !== "member" && texts.role(role)];

  const remove = (): void => showDialog(
    <Dialog title={texts.removeNamed(user)} verb={texts.remove} onSubmit={() => client.memberRemove(room, user)}><p>{texts.removeMemberWarning}</p></Dialog>,
  );

  return (
    <li data-user={user} data-here={isHere || undefined}>
      <Avatar user={user} />
      <span className="tc-label"><bdi>{name}</bdi><small>{facts.filter(Boolean).join(" · ")}</small></span>
      {user !== self && (
        <>
          {canModerate && info?.kind === "private" && <IconButton icon="close" label={texts.removeNamed(user)} onClick={remove} />}
          <IconButton icon="ban" label={texts[verb](user)} onClick={() => attempt(client[verb](user))} />
          <IconButton icon="thread" label={texts.write(user)} onClick={() => attempt(client.directOpen([user]).then((direct) => onSelect(direct.room)))} />
        </>
      )}
    </li>
  );
}

function InboxSettings({ info }: { info: RoomInfo }): ReactElement {
  const { client, texts, attempt } = useUi();
  const { room } = useScope();
  const { notify = "all", silenced, hidden } = useListing(room) ?? info;
  const hasLevels = client.features.includes("attention");
  const set = (change: InboxChange): void => attempt(client.inboxSet(room, change));
  const setLevel = (level: string): void => set(hasLevels ? { notify: level as InboxChange["notify"] } : { silenced: level === "none" });

  return (
    <>
      <label className="tc-field">
        {texts.notifications}
        <select value={silenced ? "none" : notify} onChange={({ currentTarget }) => setLevel(currentTarget.value)}>
          <option value="all">{texts.levels.all}</option>
          {hasLevels && <option value="mentions">{texts.levels.mentions}</option>}
          <option value="none">{texts.levels.none}</option>
        </select>
      </label>
      <Button onClick={() => set({ hidden: !hidden })}>{hidden ? texts.unhideRoom : texts.hideRoom}</Button>
    </>
  );
}

function Membership({ info, onSelect }: { info: RoomInfo } & DetailsProps): ReactElement {
  const { client, user, texts, showDialog } = useUi();
  const { room, canModerate } = useScope();
  const { members } = useScopeMembers();

  // Adding a member again would reset their role.
  const add = (names: string[]) => Promise.all(names.filter((name) => !members.some(({ user }) => user === name)).map((name) => client.memberSet(room, name)));
  const adding = <Dialog title={texts.addPeople} verb={texts.add} onSubmit={(field) => add(splitNames(field("names")))}><NamesField label={texts.names} required /></Dialog>;
  const deleting = (
    <Dialog title={texts.deleteRoom} verb={texts.delete} onSubmit={() => client.roomDelete(room)} onDone={() => onSelect()}><p>{texts.deleteWarning}</p></Dialog>
  );
  const leaving = (
    <Dialog title={texts.leaveRoom} verb={texts.leave} onSubmit={() => client.memberRemove(room, user)} onDone={() => onSelect()}>
      <p>{texts.leaveWarning(info.kind === "open")}</p>
    </Dialog>
  );

  return (
    <>
      {canModerate && <Button onClick={() => showDialog(adding)}>{texts.addPeople}</Button>}
      {info.role === "owner" ? <Button onClick={() => showDialog(deleting)}>{texts.deleteRoom}</Button> : <Button onClick={() => showDialog(leaving)}>{texts.leaveRoom}</Button>}
    </>
  );
}
