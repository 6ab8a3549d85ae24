// The commands that move history. `core/crates/e2ee/src/history/mod.rs` describes each.
import type { Text } from "./stores/store.js";

export interface HistoryStatus {
  /** It is paused after a revocation, until `enableBackup` accepts that. */
  backup: "off" | "on" | "paused";
  /** This device has yet to send history to a device that it has linked. */
  sending: boolean;
  /** It has yet to read a backup, or the history from its link. */
  receiving: boolean;
}

export interface ArchivePart {
  archive: number[];
  index: number;
  is_last: boolean;
}

export type HistoryCommand =
  | "disable_backup"
  | "abandon_uploads"
  | "status"
  | "flush"
  | { enable_backup: { accept_revoked: boolean } }
  | { delete_backup: string | null }
  | { restore: string | null }
  | { link_only: string }
  | "read_rooms"
  | { catch_up: { rooms: string[] | null; partial: boolean } }
  | { export_part: [part: ArchivePart, texts: Text[]] }
  | { import_part: [part: ArchivePart, data: string, recoveryKey: string | null] };
