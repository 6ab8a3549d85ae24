// The client protocol's types. Members have the names and forms of the wire, so docs/clients/ describes them.
import type * as wire from "./generated/wire.js";

/** A 64-bit number, which the server writes in decimal digits. */
export type U64 = string;
/** A 64-bit number as a parameter. */
export type U64Like = string | number;
export type Json = null | boolean | number | string | Json[] | { [member: string]: Json };

/** Why a device cannot read an entry of an encrypted room. */
export type Unreadable = "before_join" | "missed_keys" | "invalid";

/** The proof of a decrypted message's author. Only `tigerchat-e2ee` sets it. */
export interface Authorship {
  /** The author's identity key that has signed it. */
  identity?: string;
  /** Whether this device has approved `identity`. If not, someone else may have written the message. */
  approved?: boolean;
  /** The user whose device has supplied the text without the author's signature. */
  forwarded_by?: string;
}
export type RoomKind = "open" | "private" | "direct";
export type Role = "banned" | "reader" | "member" | "moderator" | "owner";

/** The kinds of a room's entries. Skip those that you do not know. */
export const Kind = { message: 1, erasure: 2, edit: 3, reaction: 4, member: 5, room: 6, handshake: 7 } as const;

/** What a server can do beyond the first release. A newer server may list others. */
export type Feature = wire.Feature | (string & {});

/** A position in a shard's log. */
export interface Op {
  op: U64;
  shard: number;
}

/** Where an entry of a global room was written. */
export interface Origin {
  region: string;
  /** The entry's position in that region's copy. */
  seq: U64;
  /** That region's time in Unix nanoseconds, raised above the stamps of all entries that its copy had. */
  stamp: U64;
  /** The same in all regions. Sorting by it gives the merged order. */
  id: string;
  /** The entry has changed nothing in this copy. Do not apply it. */
  superseded?: boolean;
}

/** An entry of a room: a message, or a change. */
export interface RoomEvent extends Op, Authorship {
  seq: U64;
  epoch: U64;
  index: number;
  /** Unix nanoseconds. */
  time: U64;
  author: string;
  key: string;
  /** One of {@link Kind}. */
  kind: number;
  chain: string;
  content_type: string;
  /** Absent if the entry is erased, whatever its kind. Any user can publish any JSON, so check its shape. */
  body?: Json;
  salt?: string;
  erased?: true;
  /** For an erased entry, the hash of its salt and body. */
  content?: string;
  /** The message that this entry replies to, edits or reacts to. */
  parent?: U64;
  thread_seq?: U64;
  /** In a global room only. */
  origin?: Origin;
  /** In history only. */
  replies?: U64;
  last_reply?: U64;
  /** The message, or the message that this entry edits, mentions the reader. */
  mentioned?: boolean;
  /** In history with `current` only: the replies after the reader's marker in this thread, up to 100. */
  unread_replies?: number;
  /** In history with `current` only. */
  edited?: { seq: U64; time: U64 };
  reactions?: { emoji: string; count: number; own?: boolean }[];
  /** Set by the SDK if it has computed the same chain value from this entry and the one before it. */
  verified?: true;
  /** Set by `tigerchat-e2ee`, in place of `body`. */
  unreadable?: Unreadable;
}

/** Where an entry was committed. */
export interface Committed extends Op {
  seq: U64;
  epoch: U64;
  index: number;
  time: U64;
  chain: string;
  /** An earlier attempt had committed it, or the request changed nothing. */
  duplicate: boolean;
}

export interface Identity {
  user: string;
  /** Unix milliseconds, if the token expires. */
  expires_at?: U64;
}

/** A cluster's name in global rooms, and the regions that it can share them with. */
interface Regions {
  region?: string;
  peers?: string[];
}

export interface Session extends Identity, Regions {
  session: U64;
  cluster: string;
  /** How often a shard of the cluster has been recovered. */
  recoveries?: number;
  features?: Feature[];
  ping_ms: number;
  server_time: U64;
  limits: { frame: number; body: number; inflight: number; questions: number; rooms: number };
}

export interface ReadOptions {
  consistency?: "local" | "linearizable";
  floor?: U64Like;
  floors?: Record<string, U64Like>;
}

export interface HistoryOptions extends ReadOptions {
  /** Do not wait for a shard that is down. */
  fail_fast?: boolean;
  limit?: number;
  thread?: U64Like;
  /** Only messages, each with its latest body and its reactions. */
  current?: boolean;
  /** `merged` is the same in all regions of a global room. In any other room it equals `arrival`, the default. */
  order?: "arrival" | "merged";
  /** In the merged order, the entries that follow this one. It needs the feature "global". */
  after?: U64Like;
  from?: U64Like;
  before?: U64Like;
  around?: U64Like;
  /** Around the user's read marker, which is that of the thread if one is given. It needs the feature "attention". */
  around_unread?: boolean;
  /** False lists only messages without a parent, and implies `current`. It needs the feature "attention". */
  replies?: boolean;
  since_time?: U64Like;
  until_time?: U64Like;
}

export interface HistoryPage extends Op {
  epoch: U64;
  first: U64;
  head: U64;
  chain: string;
  older: boolean;
  newer: boolean;
  /** With `around_unread`, a member's marker. */
  read?: U64;
  messages: RoomEvent[];
  /** With `current`: the positions that the page covers. */
  from?: U64;
  to?: U64;
  thread?: { parent: U64; first: U64; head: U64 };
}

export interface RoomSettings {
  title?: string;
  meta?: unknown;
  slow_mode?: number;
  retain_bytes?: U64Like;
  retain_until_read?: boolean;
  immutable?: boolean;
}

export interface NewRoom extends RoomSettings {
  /** `private` by default. */
  kind?: "open" | "private";
  members?: (string | { user: string; role?: Role })[];
  /** Leaves out the members who have blocked the caller, instead of failing with `blocked`. It needs the feature "accounts". */
  skip_blocked?: boolean;
  /** Makes it a global room of this cluster's region and some of its peers. Without the feature "global", the call fails with `unsupported`. */
  regions?: readonly string[];
  /** Only `tigerchat-e2ee` can then write and read its messages. */
  encrypted?: boolean;
}

export interface RoomUpdate extends RoomSettings, Conditions {
  /** Adds regions to a global room. It lists the new regions, and all that are attached. */
  regions?: readonly string[];
  /** Removes a region from a global room permanently. */
  detach?: string;
  /** The new home of a global room whose home is detached. */
  home?: string;
}

/** Save it as JSON, and check it with `tigerchat verify`. */
export interface SignedReceipt {
  cluster: string;
  shard: number;
  tenant: number;
  room: string;
  epoch: U64;
  seq: U64;
  chain: string;
  signatures: { replica: number; key: string; signature: string }[];
}

export interface RoomInfo extends Op, InboxFlags {
  kind: RoomKind;
  /** The number of a direct room's users who have been deleted. */
  deleted_users?: number;
  title: string;
  meta: Json;
  slow_mode: number;
  retain_bytes: U64;
  retain_until_read: boolean;
  immutable: boolean;
  epoch: U64;
  first: U64;
  head: U64;
  role: Role | "none";
  read?: U64;
  unread?: number;
  /** In a global room: this cluster's region. */
  region?: string;
  /** In a global room: the region that changes its owners and settings. */
  home?: string;
  peers?: Peer[];
  encrypted?: true;
  /** In an encrypted room: its latest fence, and a time before which the user was never a member. */
  basis?: U64;
  first_joined?: U64;
  /** In an encrypted room: the number of entries that an operator's rule keeps, or 0 without such a limit. */
  retain_messages?: U64;
  /** This region has been removed from the global room. */
  detached?: boolean;
}

/** Another region of a global room. */
export interface Peer {
  region: string;
  /** The entries of this copy that it is not known to have. */
  lag: number;
  /** The age of the oldest of them. */
  lag_ms: number;
  detached?: boolean;
}

/** With neither member, the user is added, and keeps an existing role or ban. */
export interface MemberChange {
  role?: Role;
  /** Seconds, `true` for no end, or `false`. */
  muted?: number | boolean;
}

export interface Member {
  user: string;
  role: Role | "none";
  read?: U64;
  muted?: boolean;
  muted_until?: U64;
}

/** Each is absent unless it applies. */
interface InboxFlags {
  /** The unread messages that mention the user. */
  mentions?: number;
  /** The first of those messages. */
  first_mention?: U64;
  /** Absent if the room notifies of all messages. */
  notify?: "mentions" | "none";
  hidden?: boolean;
  silenced?: boolean;
}

export interface InboxChange extends Pick<Conditions, "epoch"> {
  /** The room leaves the list, and is silent. */
  hidden?: boolean;
  /** With `hidden`: the room returns with its next message. */
  until_message?: boolean;
  /** The room counts in no total, and webhooks do not name the user. */
  silenced?: boolean;
  /** The messages of which the room notifies, in place of `silenced`. It needs the feature "attention". */
  notify?: "all" | "mentions" | "none";
}

/** The user's state in a room of their inbox. */
export interface InboxState extends InboxFlags {
  head: U64;
  role: Role;
  read: U64;
  unread: number;
}

export interface InboxRoom extends InboxState {
  room: string;
  kind: RoomKind;
  title: string;
  time: U64;
  /** Only the view `Inbox` sets `blocked`: the user has blocked the author. */
  last: (RoomEvent & { blocked?: boolean }) | null;
  /** All users of a direct room, sorted, if the server lists "direct_users". */
  users?: string[];
  /** The number of a direct room's users who have been deleted. */
  deleted_users?: number;
  /** Absent if the room has none. */
  meta?: Json;
  encrypted?: true;
}

export type RoomChange = { room: string } & ((InboxState & { removed?: undefined }) | { removed: true; hidden?: boolean });

export interface PageOptions extends ReadOptions {
  after?: string;
  limit?: number;
}

/** What a write requires of its room. If the server cannot check that, the write fails with `unsupported`. */
export interface Conditions {
  /** The epoch that the room must have. By default, a `Client` uses the one that it knows. */
  epoch?: U64Like;
  /** The head that the room must have. */
  expect_seq?: U64Like;
}

export interface Mentions {
  /** Up to 50 users to notify. In an edit, they replace the message's. Without the feature "people", the write fails with `unsupported`. */
  mentions?: readonly string[];
}

/** A file as a message's body describes it. All of it is the sender's claim. */
export interface Attachment {
  id: string;
  name: string;
  /** Its media type. Never serve or open a file under it. */
  type: string;
  /** The length and the hexadecimal digest of the stored bytes. */
  size: number;
  sha256: string;
  /** In an encrypted room, the file's encryption key. */
  key?: string;
  /** A picture's dimensions in pixels. It has both or neither. */
  width?: number;
  height?: number;
  /** A small version of it, which is a file of its own. */
  preview?: Attachment;
}

export interface SendOptions extends Mentions {
  /** Mentions everyone. It needs the feature "attention", and a moderator, an owner or a server token. */
  mention_room?: boolean;
  /** Up to 10 results of `upload`. They become the member `attachments` of the body, which must be an object or a text. */
  attachments?: readonly Attachment[];
}

export interface PublishOptions extends Conditions, SendOptions {
  /** The message that this one replies to. */
  parent?: U64Like;
}

interface InRoom {
  room: string;
}
interface Keyed extends InRoom {
  key?: string;
}
interface Write extends Keyed, Conditions {}
interface Repeatable {
  /** An earlier attempt had this result. Absent if the server lacks "conditions". */
  duplicate?: boolean;
}
interface Opened extends Op {
  epoch: U64;
  head: U64;
}

export interface ChangesQuery {
  /** A stored cursor, "now", or "start", which is the default. */
  after?: string;
  /** Only the rooms whose names begin with this. */
  prefix?: string;
  /** Lists the heads of global rooms in place of entries. */
  global?: boolean;
  /** The most items of a page: 500 by default, and at most 1,000. */
  limit?: number;
}

/** An item of the change stream. It has one of the optional members. */
export interface Change {
  room: string;
  epoch: U64;
  event?: RoomEvent;
  /** Retention has removed the entries before `first`, some of them unread. */
  gap?: { first: U64 };
  /** Retention has removed the entries before `first`, which were read. */
  trimmed?: { first: U64 };
  deleted?: true;
  /** With `global`: the room's last entry. */
  head?: U64;
}

export interface ChangePage {
  items: Change[];
  /** The position after the items. Store it together with their effects. */
  cursor: string;
  more: boolean;
  /** A shard has not answered. Its items come in a later page. */
  partial?: true;
}

/** A user's own text: never insert it as HTML, and check an avatar's origin before you load it. */
export interface Profile {
  user: string;
  name?: string;
  avatar?: string;
  meta?: Json;
  /** The user was deleted, and has had no profile since. */
  deleted?: true;
}

/** An absent field stays. */
export interface ProfileChange {
  /** `""` removes it. `null` counts as absent. */
  name?: string;
  /** `""` removes it. `null` counts as absent. */
  avatar?: string;
  /** `null` removes it. */
  meta?: unknown;
  /** With a server token: whose profile it is. */
  user?: string;
}

export interface ExportPage {
  /** On the first page. */
  profile?: Profile;
  rooms: { room: string; role: Role; read?: U64 }[];
  /** The user's thread markers. The thread "0" stands for all others of its room. */
  threads?: { room: string; markers: { thread: U64; read: U64 }[] }[];
  /** The user's inbox settings, also for rooms that they have left. */
  inbox?: { room: string; hidden?: boolean; silenced?: boolean; notify?: "mentions" | "none" }[];
  blocks: string[];
  entries: { room: string; epoch: U64; event: RoomEvent }[];
  more: boolean;
  cursor?: string;
}

export interface Deletion extends Op {
  state: "none" | "waiting" | "running" | "done";
  erase: boolean;
  percent: number;
  /** When the deletion was ordered, in Unix nanoseconds. Servers up to 0.1.2 omit it. */
  time?: U64;
  rooms_left: number;
  erased: number;
  /** The immutable rooms that have entries of the user. With `more`, there are others. */
  kept: string[];
  more: boolean;
  /** The rooms that have lost a setting or their last owner. With `more_rooms`, there are others. */
  rooms?: { room: string; settings_cleared: boolean; ownerless: boolean; owner_appointed: boolean }[];
  more_rooms?: boolean;
}

export interface DeletionOptions {
  /** Also erases all that the user wrote. */
  erase?: boolean;
  /** With `erase`, keeps the titles and `meta` of rooms that others use. It needs the feature "accounts". */
  keep_settings?: boolean;
  /** Gives each room whose last owner the user is a new owner. It needs the feature "accounts". */
  appoint_owners?: boolean;
  idempotency_key?: string;
}

/** A device as the server lists it. */
export interface ListedDevice {
  device: string;
  certificate: string;
  time: U64;
  version: number;
  key_packages: number;
  last_resort: boolean;
  /** The time of its last update, unless that precedes shard release 4. */
  used?: U64;
  /** It has had no update for 90 days. */
  idle?: boolean;
  label?: string;
}

interface Applied extends Op {
  index: number;
}

interface SignedUrl {
  url: string;
  /** Unix milliseconds. */
  expires_at: U64;
}

type Empty = Record<string, never>;

/** The methods that were released with hand-written types. A new method gets its types from the schema. */
interface HandWrittenMethods {
  ping: [Empty, Empty];
  /** `readable` has the patterns of the rooms that the token may read. An older server gives only the identity. */
  whoami: [Empty, Identity & { tenant?: number; server?: boolean; readable?: string[] }];
  status: [Empty, Regions & { view?: U64; primary?: number; replicas: number; commit?: U64; cluster?: string; features?: Feature[] }];
  revoke: [({ user: string } | { all: true }) & { key?: string; idempotency_key?: string }, Op & Repeatable & { before: U64 }];
  publish: [Keyed & Omit<PublishOptions, "attachments"> & { body: unknown; attachments?: readonly string[]; idempotency_key?: string; basis?: U64Like }, Committed];
  edit: [Write & Mentions & { seq: U64Like; body: unknown; basis?: U64Like }, Committed];
  react: [Write & { seq: U64Like; emoji: string; remove?: boolean }, Committed];
  erase: [Write & { seq: U64Like }, Committed];
  history: [InRoom & HistoryOptions, HistoryPage];
  presence: [InRoom & PageOptions, { users: string[]; more: boolean; count?: number }];
  signal: [InRoom & { body: unknown }, Empty];
  room_open: [InRoom, Opened & { chain: string }];
  room_create: [Keyed & NewRoom, Opened & InRoom];
  room_update: [Keyed & RoomUpdate, Committed];
  room_delete: [Write & { idempotency_key?: string }, Op & InRoom & Repeatable & { epoch: U64 }];
  changes: [ChangesQuery & { wait_ms?: number }, ChangePage];
  receipt: [InRoom & ReadOptions & { seq?: U64Like }, SignedReceipt];
  room_info: [InRoom & ReadOptions & { fail_fast?: boolean }, RoomInfo];
  direct_open: [{ users: string[]; encrypted?: boolean }, Opened & InRoom];
  member_set: [Write & MemberChange & { user: string }, Committed];
  member_remove: [Write & { user: string }, Committed];
  members: [InRoom & PageOptions, Op & { members: Member[]; more: boolean; count: number }];
  /** With `partial`, a shard of the tenant did not answer, and its rooms are missing. `ops` has the position of each that did. */
  rooms: [
    ReadOptions & { before?: U64Like; limit?: number; hidden?: boolean; fail_fast?: boolean },
    Op & { rooms: InboxRoom[]; unread: number; mentions?: number; more: boolean; before?: U64; partial?: boolean; ops?: Op[] },
  ];
  read: [InRoom & { seq?: U64Like; thread?: U64Like; epoch?: U64Like }, Op & InRoom & { seq: U64; thread?: U64; unread: number }];
  inbox_set: [InRoom & InboxChange, Applied];
  user_set: [ProfileChange, Applied];
  users: [ReadOptions & { users: readonly string[] }, Op & { users: Profile[]; more: boolean }];
  block: [{ user: string }, Applied];
  unblock: [{ user: string }, Applied];
  blocks: [PageOptions, Op & { users: string[]; more: boolean }];
  report: [Keyed & { seq: U64Like; reason?: string; epoch?: U64Like }, Committed];
  user_export: [{ user: string; after?: string }, ExportPage];
  user_delete: [DeletionOptions & { user: string; key?: string }, Op & Repeatable & { before: U64 }];
  user_deletion: [{ user: string; after?: string; rooms_after?: string }, Deletion];
  export: [InRoom & { to: string; after?: string }, { batch?: string; position?: string; more: boolean; lag: number; gap?: boolean }];
  import: [InRoom & { batch: string }, Op & { position: string; imported: number }];
  confirm: [InRoom & { to: string; position: string }, Applied];
  handshake: [Keyed & { basis: U64Like; data: string; fence?: boolean; epoch?: U64Like; idempotency_key?: string }, Committed];
  device_set: [{ device: string; version: number; certificate?: string; last_resort?: string; key_packages?: string[]; replace?: boolean; label?: string }, Applied];
  device_remove: [{ permanent?: boolean; device: string; user?: string }, Applied];
  devices: [ReadOptions & { users: readonly string[] }, Op & { users: { user: string; devices: ListedDevice[]; had_devices?: boolean }[]; more: boolean }];
  key_package_claim: [{ user: string; device: string }, Op & { key_package?: string; last_resort?: boolean }];
  upload: [
    InRoom & { size: U64Like; sha256: string; content_type?: string; epoch?: U64Like },
    Applied & SignedUrl & { attachment: string; headers?: { name: string; value: string }[] },
  ];
  download: [InRoom & ReadOptions & { attachment: string; seq?: U64Like; name?: string; epoch?: U64Like; lifetime?: number }, Op & SignedUrl];
}

/** The parameters and the result of each method. */
export interface Methods extends HandWrittenMethods, Omit<wire.Methods, keyof HandWrittenMethods> {}

export type Method = keyof Methods;
export type Params<M extends Method> = Methods[M][0];
export type Result<M extends Method> = Methods[M][1];

/** The counts of a message's reactions after the entry `as_of`. They replace older counts. */
export interface MessageTotals {
  seq: U64;
  as_of: U64;
  reactions: { emoji: string; count: number }[];
}

/** What a subscription with `reactions: "counts"` gets in place of other users' reactions and changes of other members. */
export interface Summary {
  /** The subscription's position. */
  seq: U64;
  /** Every entry up to this one has been delivered or summarized. */
  counted: U64;
  messages: MessageTotals[];
  members_changed?: boolean;
  /** Totals are missing for messages up to this one. Read those that you show again. */
  stale?: U64;
}

export interface Push {
  room?: string;
  event?: RoomEvent;
  live?: { seq: U64 } & Partial<Op>;
  summary?: Summary & Partial<Op>;
  resync?: { code: number; name: string; first?: U64 };
  presence?: { user: string; present: boolean };
  presence_count?: { users: number; counts_only: boolean };
  signal?: { user: string; body: Json };
  room_changed?: InboxState | { removed: true; hidden?: boolean };
  marker?: { user: string; seq: U64 };
  thread_read?: { thread: U64; seq: U64; unread: number };
  blocks_changed?: Empty;
  going_away?: { delay_ms: number; jitter_ms: number };
}
