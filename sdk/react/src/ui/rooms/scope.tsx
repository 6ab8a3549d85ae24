// What the components of one room share, so that its settings are read once.
import { createContext, type ReactElement, type ReactNode, useContext, useMemo, useReducer, useState } from "react";
import type { RoomInfo } from "tigerchat";
import { useMembers, useRoom } from "../../hooks.js";
import { type Encryption, useListing, useUi } from "../context.js";

export interface Scope {
  room: string;
  info: RoomInfo | undefined;
  /** The user has no access to the room. */
  hasFailed: boolean;
  /** Until this holds, the room may be encrypted, so nothing may be sent to it. */
  isKnown: boolean;
  isEncrypted: boolean;
  /** The room is encrypted, and this device has no keys. */
  isLocked: boolean;
  canModerate: boolean;
  /** The option of the hooks. It has the field only in an encrypted room. */
  source: { encryption?: Encryption };
  /** Starts all views of the room again, after a failure. */
  reopen: () => void;
}

interface ScopeProps {
  room: string;
  children: ReactNode;
}

const ScopeContext = createContext<Scope | undefined>(undefined);
const MembersContext = createContext<ReturnType<typeof useMembers> | undefined>(undefined);

export function useScope(): Scope {
  return useContext(ScopeContext)!;
}

export function useScopeMembers(): ReturnType<typeof useMembers> {
  const view = useContext(MembersContext)!;
  return { ...view, members: view.members.filter(({ role }) => role !== "banned" && role !== "none") };
}

export function InRoom({ room, children }: ScopeProps): ReactElement {
  const [attempts, reopen] = useReducer((count: number) => count + 1, 0);
  if (useContext(ScopeContext)?.room === room) return <>{children}</>;
  return <NewScope key={`${room} ${attempts}`} room={room} reopen={reopen}>{children}</NewScope>;
}

function NewScope({ room, reopen, children }: ScopeProps & Pick<Scope, "reopen">): ReactElement {
  const ui = useUi();
  const listing = useListing(room);
  const { info, status } = useRoom(room);
  const members = useMembers(room);

  // A server cannot turn an encrypted room on the screen into a plain one.
  const [wasEncrypted, setWasEncrypted] = useState(false);
  const isEncrypted = wasEncrypted || Boolean(info?.encrypted ?? listing?.encrypted) || ui.isEncrypted(room);
  if (isEncrypted && !wasEncrypted) setWasEncrypted(true);

  const isKnown = isEncrypted || Boolean(info ?? listing);
  const scope = useMemo<Scope>(() => ({
    room, info, isKnown, isEncrypted, reopen,
    hasFailed: status === "failed",
    isLocked: isEncrypted && !ui.encryption,
    canModerate: info?.role === "owner" || info?.role === "moderator",
    source: isEncrypted ? { encryption: ui.encryption } : {},
  }), [room, info, status, isKnown, isEncrypted, reopen, ui.encryption]);

  return <ScopeContext.Provider value={scope}><MembersContext.Provider value={members}>{children}</MembersContext.Provider></ScopeContext.Provider>;
}
