import { ClientError, ServerError, TigerChatError, type WireError } from "tigerchat";

const FIRST_CODE = 20_001;

/** A failure of the encryption layer. The manual lists the codes. */
export class EncryptionError extends TigerChatError {
  override readonly name = "EncryptionError";
  readonly code: number;
  /** The name of `code`, such as "link_required". */
  readonly reason: string;

  constructor({ code, name, message }: WireError) {
    super(`${message} (${code})`);
    this.code = code;
    this.reason = name;
  }
}

export function closed(): ClientError {
  return new ClientError("closed", "the encryption layer is closed");
}

export function toError(failure: WireError): TigerChatError {
  if (failure.name === "cancelled") return new ClientError("cancelled", "the message was cancelled");
  return failure.code < FIRST_CODE ? new ServerError(failure) : new EncryptionError(failure);
}

/** Whatever is not the server's answer leaves the outcome of a call open. */
export function toFailure(error: unknown): WireError {
  return (error as Partial<ServerError>).details ?? { code: 20_013, name: "unanswered", temporary: true };
}

/** Reports a throwing listener as an uncaught error, so that it cannot stop the device. */
export function notify<T>(listeners: Iterable<(value: T) => void>, value: T): void {
  for (const listener of listeners) {
    try {
      listener(value);
    } catch (error) {
      setTimeout(() => {
        throw error;
      });
    }
  }
}
