// The dialogs that start a conversation.
import { type ReactElement, useId, useState } from "react";
import { type Client, isError } from "tigerchat";
import { useMembers } from "../../hooks.js";
import { Dialog, Field } from "../base/dialog.js";
import { useUi } from "../context.js";

interface NewProps {
  /** The room whose members are suggested. */
  near?: string;
  onDone: (room: string) => void;
}

export function splitNames(text: string): string[] {
  return text.split(/[\s,]+/).filter(Boolean);
}

function KnownPeople({ id, room }: { id: string; room: string }): ReactElement {
  const { user: self } = useUi();
  return <datalist id={id}>{useMembers(room).members.map(({ user }) => user !== self && <option key={user} value={user} />)}</datalist>;
}

export function NamesField({ label, near, required }: { label: string; near?: string; required?: boolean }): ReactElement {
  const { texts } = useUi();
  const id = useId();
  return <><Field name="names" label={label} hint={texts.namesRule} list={id} required={required} />{near && <KnownPeople id={id} room={near} />}</>;
}

async function joinOrCreate(client: Client, room: string): Promise<void> {
  try {
    // Joining again would reset the user's role.
    if ((await client.roomInfo(room)).role === "none") await client.memberSet(room, client.user!);
  } catch (error) {
    if (isError(error, "room_unknown")) await client.roomCreate(room, { kind: "open" });
    // Only a global room's home adds members, but an open room works without joining.
    else if (!isError(error, "not_home")) throw error;
  }
}

export function NewRoomDialog({ near, onDone }: NewProps): ReactElement {
  const { client, user, texts, encryption, offersEncryption } = useUi();
  const [isPrivate, setPrivate] = useState(false);
  const [isEncrypted, setEncrypted] = useState(false);

  async function submit(field: (name: string) => string): Promise<string> {
    const room = field("room").replace(/^#/, "");
    const settings = { members: splitNames(field("names")).filter((other) => other !== user) };

    if (!isPrivate) await joinOrCreate(client, room);
    else if (!isEncrypted) await client.roomCreate(room, settings);
    else if (encryption) await encryption.createRoom(room, settings);
    else throw new Error(texts.noKeys);
    return room;
  }

  return (
    <Dialog title={texts.newRoom} verb={texts.continue} onSubmit={submit} onDone={onDone}>
      <Field name="room" label={texts.roomName} hint={texts.roomNameRule} title={texts.roomNameRule} required maxLength={128} pattern="#?[A-Za-z0-9._:\-]+" />
      <Field type="checkbox" label={texts.makePrivate} checked={isPrivate} onChange={() => setPrivate(!isPrivate)} />
      {isPrivate && <NamesField label={texts.members} near={near} />}
      {isPrivate && offersEncryption && <Field type="checkbox" label={texts.makeEncrypted} checked={isEncrypted} onChange={() => setEncrypted(!isEncrypted)} />}
    </Dialog>
  );
}

export function NewDirectDialog({ near, onDone }: NewProps): ReactElement {
  const { client, texts } = useUi();
  return (
    <Dialog title={texts.newDirect} verb={texts.continue} onSubmit={(field) => client.directOpen(splitNames(field("names")))} onDone={({ room }) => onDone(room)}>
      <NamesField label={texts.to} near={near} required />
    </Dialog>
  );
}
