// What the components below one `ChatRoot` share.
import { createContext, type ReactNode, useContext } from "react";
import { type Attachment, type Client, ClientError, type InboxRoom } from "tigerchat";
import type { FilesOption } from "../attachments.js";
import type { EncryptionOption, FailureSource, useInbox } from "../hooks.js";
import type { Drafts } from "./composer/drafts.js";
import type { Parts } from "./parts.js";
import type { Texts } from "./texts.js";

/** What the components use of the result of `encryption()` from `tigerchat-e2ee`. */
export type Encryption = NonNullable<EncryptionOption["encryption"] & FilesOption["encryption"]> & FailureSource & Pick<Client, "edit" | "erase"> & {
  isEncrypted(room: string): boolean;
  createRoom(room: string, settings: { members: string[] }): Promise<unknown>;
  forward?(from: { room: string; seq: string }, file: Attachment, toRoom: string, options: { plain: boolean }): Promise<Attachment>;
  removeAttachment?(room: string, seq: string, id: string): Promise<unknown>;
};

export interface ChatActions {
  /** Shows a text or an error until the user dismisses it. */
  notify: (notice: string | Error) => void;
  /** Shows the failure of a command. */
  attempt: (command: Promise<unknown>) => void;
  /** Opens a `Dialog` in place of any other. */
  showDialog: (dialog: ReactNode) => void;
}

export interface Ui extends ChatActions {
  client: Client;
  /** Empty until the client knows its user. */
  user: string;
  isConnected: boolean;
  texts: Texts;
  parts: Parts;
  lang: string | undefined;
  /** Formats the time of day. Making a formatter takes longer than rendering a message. */
  clock: Intl.DateTimeFormat;
  encryption: Encryption | undefined;
  /** The application passes `encryption`, which may still be loading. */
  offersEncryption: boolean;
  isEncrypted: (room: string) => boolean;
  drafts: Drafts;
}

export interface Inboxes {
  inbox: ReturnType<typeof useInbox>;
  hidden: ReturnType<typeof useInbox>;
}

export const UiContext = createContext<Ui | undefined>(undefined);
export const InboxContext = createContext<Inboxes | undefined>(undefined);

export function useUi(): Ui {
  const ui = useContext(UiContext);
  if (!ui) throw new ClientError("invalid_argument", "TigerChat's components need a <ChatRoot> above them");
  return ui;
}

/** Notices and dialogs for an application's own parts. */
export const useChatActions: () => ChatActions = useUi;

export function useInboxes(): Inboxes {
  return useContext(InboxContext)!;
}

export function useListing(room: string): InboxRoom | undefined {
  const { inbox, hidden } = useInboxes();
  return [...inbox.rooms, ...hidden.rooms].find((item) => item.room === room);
}

/** Whether the client has kept the write that failed with this error. The components then show it with its message. */
export function isKept(client: Client, error: unknown): boolean {
  return client.failed.some((failure) => failure.error === error);
}
