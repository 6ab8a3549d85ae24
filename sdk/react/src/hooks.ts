// The SDK's views as hooks. Creating a view has no effect, so a render may be repeated or discarded.
import { useCallback, useMemo, useSyncExternalStore } from "react";
import {
  ClientError, type ConnectionState, type Inbox, type InboxOptions, type InboxValue, type Presence, Profiles, type ProfilesValue,
  ReadReceipts, type ReadReceiptsValue, type SendOptions, type Timeline, type TimelineOptions, type TimelineValue, type View, type ViewStatus,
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
export function useTimeline(room: string, { thread, pageSize, limit, ...rest }: TimelineOptions & EncryptionOption = {}) {
  const client = useSource(rest);
  const timeline = useMemo(() => client?.timeline(room, { thread, pageSize, limit }), [client, room, thread, pageSize, limit]);
  const actions = useMemo(() => ({
    send: async (body: unknown, options?: SendOptions): Promise<string> => {
      if (!timeline) throw new ClientError("closed", "the hook has no client yet");
      return timeline.send(body, options);
    },
    cancel: async (id: string): Promise<boolean> => timeline?.cancel(id) ?? false,
    retry: async (id: string): Promise<void> => timeline?.retry(id),
    markRead: async (): Promise<void> => timeline?.markRead(),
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
