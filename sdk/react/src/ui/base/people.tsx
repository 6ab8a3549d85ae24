// The names and pictures of users and rooms.
import type { CSSProperties, ReactElement } from "react";
import type { InboxRoom, RoomKind } from "tigerchat";
import { useProfiles } from "../../hooks.js";
import { useListing, useUi } from "../context.js";
import { Part } from "../parts.js";
import { Icon } from "./buttons.js";
import { classes } from "./dom.js";

export interface Person {
  user: string;
  name: string;
  avatar?: string;
}

export function usePeople(users: readonly string[]): Person[] {
  const { texts } = useUi();
  const { profiles } = useProfiles(users);
  return users.map((user) => {
    const profile = profiles.get(user);
    return { user, name: profile?.deleted ? texts.deletedUser : (profile?.name ?? user), avatar: profile?.avatar };
  });
}

export function usePerson(user: string): Person {
  return usePeople([user])[0]!;
}

export interface RoomName {
  kind: RoomKind;
  /** The title, the id, or the other users of a direct room. */
  label: string;
  /** The other users of a direct room. */
  others: string[];
}

export function useRoomName(room: string, facts: Partial<Pick<InboxRoom, "kind" | "title" | "users" | "deleted_users">> = {}): RoomName {
  const { texts, user: self } = useUi();
  const { kind = room.startsWith("@") ? "direct" : "open", title, users, deleted_users } = facts;
  const others = users?.filter((user) => user !== self) ?? [];
  const names = usePeople(others).map(({ name }) => name);
  if (deleted_users) names.push(texts.deletedUser);

  if (kind !== "direct") return { kind, others, label: title || room };
  return { kind, others, label: names.join(", ") || (users ? self : texts.kinds.direct) };
}

/** An emoji or initials. A URL is not loaded, because a user could track readers with it. */
function Face({ name, avatar = "" }: Omit<Person, "user">): ReactElement {
  const emoji = /^\p{Extended_Pictographic}\uFE0F?/u.exec(avatar)?.[0];
  const initials = name.split(/[-_. ]/).filter((word) => /^\P{N}/u.test(word)).slice(0, 2).map(([first]) => first).join("") || [...name][0];

  let hash = 0;
  for (const character of name) hash = (hash * 31 + character.codePointAt(0)!) % 65_521;
  // The golden angle gives similar names distant hues.
  const style = { "--tc-hue": String(Math.round(hash * 137.508) % 360) } as CSSProperties;

  return <span className={classes("tc-face", emoji && "tc-emoji")} style={style} aria-hidden="true" data-initials={emoji ?? initials?.toUpperCase()} />;
}

export function Avatar({ user }: { user: string }): ReactElement {
  const person = usePerson(user);
  return <Part name="Avatar" props={person}><Face {...person} /></Part>;
}

export function RoomIcon({ kind, label, others }: RoomName): ReactElement {
  if (kind !== "direct") return <span className="tc-room-icon"><Icon name={kind === "private" ? "lock" : "hash"} /></span>;
  return others.length === 1 ? <Avatar user={others[0]!} /> : <Face name={label} />;
}

export function RoomLabel({ room }: { room: string }): ReactElement {
  return <>{useRoomName(room, useListing(room)).label}</>;
}
