// The SDK's views as hooks. Creating a view has no effect, so a render may be repeated or discarded.
import { useCallback, useEffect, useMemo, useSyncExternalStore } from "react";
import {
  ClientError, type ConnectionState, type FailedEntry, type Inbox, type InboxOptions, type InboxValue, Members, type MembersOptions, type MembersValue,
  type Presence, Profiles, type ProfilesValue, ReadReceipts, type ReadReceiptsValue, type RoomValue, RoomView, type SendOptions, type Timeline,
  type TimelineOptions, type TimelinePosition, type TimelineValue, type View, type ViewStatus,
} from "tigerchat";
import { useClient } from "./provider.js";

const CONNECTING: ConnectionState = { status: "connecting" };
const NO_MESSAGES: TimelineValue & ViewStatus = { status: "loading", messages: [], hasOlder: false, hasNewer: false };
const NO_ROOMS: InboxValue & ViewStatus = { status: "loading", rooms: [], unread: 0, mentions: 0, hasMore: false };
const NO_PRESENCE: Presence & ViewStatus = { status: "loading", count: 0, users: [] };
const NO_TYPING: { users: readonly string[] } & ViewStatus = { status: "loading", users: [] };
const NO_BLOCKS: { users: ReadonlySet<string> } & ViewStatus = { status: "loading", users: new Set() };
const NO_PROFILES: ProfilesValue & ViewStatus = { status: "loading", profiles: new Map() };
const NO_MARKERS: ReadReceiptsValue & ViewStatus = { status: "loading", markers: new Map() };
const NO_ROOM: RoomValue & ViewStatus = { status: "loading" };
const NO_MEMBERS: MembersValue & ViewStatus = { status: "loading", members: [], count: 0, hasMore: false };
const NO_FAILURES: readonly FailedEntry[] = [];

type Public<T> = Pick<T, keyof T>;

export interface EncryptionOption {
  /** The result of `encryption()` from `tigerchat-e2ee`. While it is given as `undefined`, the hook is loading and sends nothing. */
  encryption?: { timeline(room: string, options: TimelineOptions): Public<Timeline>; inbox(options: InboxOptions): Public<Inbox> };
}

function useSource(options: EncryptionOption): EncryptionOption["encryption"] {
  return { encryption: useClient(), ...options }.encryption;
}

/** `initial` is the value on a server, during hydration, and until there is a client. */
function useView<Value>(view: Public<View<Value>> | undefined, initial: Value & ViewStatus): Value & ViewStatus {
  const subscribe = useCallback((notify: () => void) => view?.watch(notify) ?? (() => {}), [view]);
  return useSyncExternalStore(subscribe, () => view?.current ?? initial, () => initial);
}

/** The current messages of a room or thread, and the methods of its timeline. */
export function useTimeline(room: string, options: TimelineOptions & EncryptionOption = {}) {
  const { thread, pageSize, limit, at, replies, notices, background = false } = options;
  const client = useSource(options);
  const timeline = useMemo(
    () => client?.timeline(room, { thread, pageSize, limit, at, replies, notices }),
    [client, room, thread, pageSize, limit, at, replies, notices],
  );
  // This effect runs before the view starts.
  useEffect(() => timeline?.setBackground(background), [timeline, background]);

  const actions = useMemo(() => ({
    send: async (body: unknown, options?: SendOptions): Promise<string> => {
      if (!timeline) throw new ClientError("closed", "the hook has no client yet");
      return timeline.send(body, options);
    },
    cancel: async (id: string): Promise<boolean> => timeline?.cancel(id) ?? false,
    retry: async (id: string): Promise<void> => timeline?.retry(id),
    markRead: async (): Promise<void> => timeline?.markRead(),
    jumpTo: async (position: TimelinePosition): Promise<void> => timeline?.jumpTo(position),
    loadOlder: async (): Promise<void> => timeline?.loadOlder(),
    loadNewer: async (): Promise<void> => timeline?.loadNewer(),
  }), [timeline]);
  return { ...useView(timeline, NO_MESSAGES), ...actions };
}

/** The user's rooms, the most recently active first. */
export function useInbox({ pageSize, hidden, ...rest }: InboxOptions & EncryptionOption = {}) {
  const client = useSource(rest);
  const inbox = useMemo(() => client?.inbox({ pageSize, hidden }), [client, pageSize, hidden]);
  return { ...useView(inbox, NO_ROOMS), loadMore: useCallback(async (): Promise<void> => inbox?.loadMore(), [inbox]) };
}

/** A client, or the result of `encryption()` from `tigerchat-e2ee`. */
export interface FailureSource {
  readonly failed: readonly FailedEntry[];
  on(name: "failed_changed", listener: () => void): () => void;
  retry(id: string): Promise<string | undefined>;
  cancel(id: string): Promise<boolean>;
}

function useFailuresOf(source: FailureSource | undefined): readonly FailedEntry[] {
  const subscribe = useCallback((notify: () => void) => source?.on("failed_changed", notify) ?? (() => {}), [source]);
  return useSyncExternalStore(subscribe, () => source?.failed ?? NO_FAILURES, () => NO_FAILURES);
}

/** The refused messages and changes of all rooms, oldest first. Those of `encryption` follow the client's. */
export function useFailed({ encryption }: { encryption?: FailureSource } = {}) {
  const client = useClient();
  const plain = useFailuresOf(client);
  const encrypted = useFailuresOf(encryption);
  return {
    failed: useMemo((): readonly FailedEntry[] => [...plain, ...encrypted], [plain, encrypted]),
    retry: useCallback(async (id: string): Promise<string | undefined> => (await client?.retry(id)) ?? encryption?.retry(id), [client, encryption]),
    cancel: useCallback(async (id: string): Promise<boolean> => Boolean((await client?.cancel(id)) || (await encryption?.cancel(id))), [client, encryption]),
  };
}

/** A room's settings, and the user's role and state in it. */
export function useRoom(room: string): RoomValue & ViewStatus {
  const client = useClient();
  return useView(useMemo(() => client && new RoomView(client, room), [client, room]), NO_ROOM);
}

export function useMembers(room: string, { pageSize }: MembersOptions = {}) {
  const client = useClient();
  const members = useMemo(() => client && new Members(client, room, { pageSize }), [client, room, pageSize]);
  return { ...useView(members, NO_MEMBERS), loadMore: useCallback(async (): Promise<void> => members?.loadMore(), [members]) };
}

/** The users who are subscribed to a room. A large room has only a count. */
export function usePresence(room: string): Presence & ViewStatus {
  const client = useClient();
  return useView(useMemo(() => client?.presenceView(room), [client, room]), NO_PRESENCE);
}

/** The other users who are typing in a room. */
export function useTyping(room: string) {
  const client = useClient();
  const typing = useMemo(() => client?.typing(room), [client, room]);
  return { ...useView(typing, NO_TYPING), setTyping: useCallback((isTyping: boolean) => typing?.setTyping(isTyping), [typing]) };
}

/** The profiles of these users. The list may be a new one at each render, and may repeat names. */
export function useProfiles(users: readonly string[]) {
  const client = useClient();
  const names = JSON.stringify([...new Set(users)]);
  const profiles = useMemo(() => client && new Profiles(client, JSON.parse(names) as string[]), [client, names]);
  return { ...useView(profiles, NO_PROFILES), refresh: useCallback(() => profiles?.refresh(), [profiles]) };
}

/** The read markers of a room's other members. */
export function useReadReceipts(room: string): ReadReceiptsValue & ViewStatus {
  const client = useClient();
  return useView(useMemo(() => client && new ReadReceipts(client, room), [client, room]), NO_MARKERS);
}

/** The users whom this user has blocked. */
export function useBlocks(): { users: ReadonlySet<string> } & ViewStatus {
  return useView(useClient()?.blockList, NO_BLOCKS);
}

export function useConnectionState(): ConnectionState {
  const client = useClient();
  const subscribe = useCallback((notify: () => void) => client?.on("state", notify) ?? (() => {}), [client]);
  return useSyncExternalStore(subscribe, () => client?.state ?? CONNECTING, () => CONNECTING);
}
