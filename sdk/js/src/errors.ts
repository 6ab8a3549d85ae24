import type { ErrorCode, ErrorName } from "./error-codes.js";

/** An error as the server sends it. */
export interface WireError {
  code: number;
  name: string;
  temporary?: boolean;
  message?: string;
  action?: string;
  retry_after_ms?: number;
  seq?: string;
  member?: string;
  committed?: boolean;
  /** With `not_home`: the region that can execute the command. */
  home?: string;
  /** The value of the limit that an upload exceeds. */
  limit?: string;
  /** With `cluster_replaced`: the cluster's id and, after a recovery, the last op that each recovered shard has certainly kept. */
  cluster?: string;
  forks?: { shard: number; op: string }[];
}

/** The base of every error of this package. */
export class TigerChatError extends Error {}

/** A refusal by the server. Compare `code` with {@link ErrorCode}, or call {@link isError}. */
export class ServerError extends TigerChatError {
  override readonly name = "ServerError";
  readonly code: number;
  /** The name of `code`. A newer server may send one that is not listed. */
  readonly reason: ErrorName | (string & {});
  readonly temporary: boolean;
  /** The error as it arrived, with members such as `action`, `seq` and `retry_after_ms`. */
  readonly details: WireError;

  constructor(details: WireError) {
    super(`${details.message ?? details.name} (${details.code})`);
    this.code = details.code;
    this.reason = details.name;
    this.temporary = details.temporary ?? false;
    this.details = details;
  }
}

export type ClientErrorReason =
  /** The client was closed. A message that was in the outbox stays in its store. */
  | "closed"
  /** The connection failed or was lost. The command may have been executed. */
  | "connection_lost"
  /** The deadline passed; `cause` is the last failure. The command may have been executed. */
  | "timeout"
  /** The outbox, or the list of unanswered calls, is at its limit. Nothing was sent. */
  | "queue_full"
  /** The outbox's store failed. */
  | "store_failed"
  /** Another tab finished the message so long ago that its outcome is forgotten. It is not sent again. */
  | "outcome_unknown"
  /** The application took the entry out of the outbox. It is not committed. */
  | "cancelled"
  /** No deletion of the user was started, or its result has expired. */
  | "no_deletion"
  /** Thrown by a token callback to close the client. */
  | "logged_out"
  /** An entry does not match its chain value. */
  | "chain_mismatch"
  /** A file's store or the search route cannot be reached, or has refused the request. */
  | "transfer_failed"
  /** A file is not the one that its message describes. */
  | "attachment_mismatch"
  /** A webhook is not authentic, or too old. */
  | "webhook_invalid"
  | "invalid_argument";

/** A failure that the SDK found by itself. */
export class ClientError extends TigerChatError {
  override readonly name = "ClientError";
  readonly reason: ClientErrorReason;

  constructor(reason: ClientErrorReason, message: string, cause?: unknown) {
    super(cause instanceof Error ? `${message}: ${cause.message}` : message, cause === undefined ? {} : { cause });
    this.reason = reason;
  }
}

/** Whether `error` is the server's error of this name. */
export function isError<Name extends ErrorName>(error: unknown, name: Name): error is ServerError & { reason: Name } {
  return error instanceof ServerError && error.reason === name;
}

/** Whether the same command may succeed later. */
export function isTemporary(error: TigerChatError): boolean {
  return error instanceof ServerError ? error.temporary : error instanceof ClientError && error.reason === "connection_lost";
}

/** Whether the room does not exist, or the user may not enter it. */
export function isOutOfReach(error: TigerChatError): boolean {
  return (["room_unknown", "room_deleted", "not_member", "banned"] as const).some((name) => isError(error, name));
}

/**
 * An error of the registry for a condition that the SDK sees before the server would. The caller gives the number, which the
 * compiler checks, so that a bundle does not need the whole table.
 */
export function refusal<Name extends ErrorName>(name: Name, code: (typeof ErrorCode)[Name], message: string): ServerError {
  return new ServerError({ code, name, message });
}
