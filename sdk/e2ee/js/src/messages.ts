// What the WebAssembly device takes and gives. `core/crates/e2ee/src/api.rs` describes each.
import type { RoomEvent, TigerChatError, U64, WireError } from "tigerchat";
import type { HistoryCommand, HistoryStatus } from "./history.js";
import type { Text, Write } from "./stores/store.js";

export type Outcome = { Ok: unknown } | { Err: WireError };

export interface Draft {
  room: string;
  body?: string | null;
  parent?: number;
  is_edit?: boolean;
  mentions?: readonly string[] | null;
  attachments?: string[];
  /** The device takes them apart from the draft. */
  options?: DraftOptions;
}

interface DraftOptions {
  idempotency_key?: string | null;
  mention_room?: boolean;
  removed_file?: string | null;
  removed_preview?: string | null;
}

/** A user with one of their identity keys. */
export interface Reader {
  user: string;
  identity: string;
  /** This device has known the user under another key. */
  changed: boolean;
}

export type Command =
  | "describe"
  | "ready"
  | { forget: string }
  | { send: Draft }
  | { send_with: [draft: Draft, options: DraftOptions] }
  | { cursor: string }
  | { cancel: string }
  | { ask_again: string }
  | { sync: [room: string, until: [seq: number, time: U64] | null] }
  | { approve: [room: string, readers: Reader[], isApproved: boolean] }
  | { identities: string | null }
  | { safety_number: { user: string; identity: string } }
  | { decide: { user: string; identity: string; is_confirmed: boolean } }
  | { verify: Pick<Text, "author" | "identity" | "approved">[] }
  | { devices: string }
  | { link: string }
  | { revoke: string }
  | { acknowledge_device: string }
  | "confirm_recovery_key"
  | { history: HistoryCommand }
  | { export: Text[] }
  | { import: [archive: string, recoveryKey: string | null] };

export type Input =
  | "connected"
  | "offline"
  | { cluster: string }
  | { reply: [id: number, outcome: Outcome] }
  | { entry: [room: string, entry: RoomEvent] }
  | { texts: [id: number, texts: Text[]] }
  | { changed: [room: string, head: number | null] }
  | { command: [id: string, command: Command] };

interface Notices {
  /** The result of `historyStatus` has changed. */
  history_changed: { status: HistoryStatus };
  /** The backup or a transfer of history cannot continue now. The device tries again later. */
  history_failed: { error: WireError };
  /** Someone new can read a room, or is about to. */
  reader: { room: string; reader: Reader };
  /** The user's safety number has changed. */
  identity_changed: { user: string };
  /** Another device has joined this user's identity. */
  device_added: { device: string };
  /** One of the user's identities has become pending, or the application has decided about one. */
  trust_changed: { user: string };
  /** A member has no usable device, and reads what is sent now only once this device supplies it. */
  unreachable: { room: string; user: string };
  /** Entries that were unreadable or forwarded may now have other texts. */
  imported: object;
  /** A member has sent an invalid handshake. */
  ignored: { room: string; author: string };
  /** This device lacks a room's current keys, perhaps because of this author's handshake, and asks for them. */
  rejoining: { room: string; author: string | null };
}

export interface EncryptionEvents extends Notices {
  /** `failed` is another list. */
  failed_changed: object;
  /** A message or an edit has failed that no call is waiting for, such as one from before a restart. */
  failed: { room: string; body: unknown; error: TigerChatError };
  /** It was closed or removed, or its store has failed. */
  closed: { error: TigerChatError };
}

interface Events extends Notices {
  done: { id: string; outcome: Outcome };
  queued: { id: string; draft: Draft; options?: DraftOptions };
  waiting: { id: string; error: WireError };
  link_code: { code: string };
  pinned: { room: string };
  unpinned: { room: string };
  approval: { room: string; readers: Reader[] };
  stopped: { error: WireError };
}

export type Event = { [Type in keyof Events]: { type: Type } & Events[Type] }[keyof Events];

export interface Output {
  writes: Write[];
  reads: { id: number; room: string; from: number; to: number }[];
  calls: { id: number; method: string; params: object }[];
  events: Event[];
  wake_at: number;
}
