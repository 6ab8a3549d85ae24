// The places at which an application can show its own components.
import type { ComponentType, ReactElement, ReactNode } from "react";
import type { Attachment, InboxRoom, Message } from "tigerchat";
import type { Person } from "./base/people.js";
import { useUi } from "./context.js";

interface OwnProps {
  Avatar: Person;
  Message: { room: string; message: Message };
  MessageText: { room: string; message: Message };
  MessageTools: { room: string; message: Message };
  File: { room: string; message: Message; file: Attachment };
  Composer: { room: string; thread?: string };
  RoomItem: { item: InboxRoom; label: string };
  RoomStart: { room: string };
  RoomStatus: { room: string; label: string; encrypted: boolean };
  RoomActions: { room: string };
  Locked: { room: string };
  NewRoom: { direct: boolean };
  SidebarHeader: { unread: number };
  SidebarFooter: object;
}

/** `children` is the default, which a part can wrap, add to or leave out. */
export type PartProps<Name extends keyof OwnProps> = OwnProps[Name] & { children?: ReactNode };

export type Parts = { [Name in keyof OwnProps]?: ComponentType<PartProps<Name>> };

export function Part<Name extends keyof OwnProps>({ name, props, children }: { name: Name; props: OwnProps[Name]; children?: ReactNode }): ReactElement {
  const Replacement = useUi().parts[name] as ComponentType<{ children?: ReactNode }> | undefined;
  return Replacement ? <Replacement {...props}>{children}</Replacement> : <>{children}</>;
}
