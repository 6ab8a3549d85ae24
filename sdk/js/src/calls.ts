// Calls that are not in the outbox: each waits for a connection, and is retried until its deadline.
import { abortReason, throwIfAborted } from "./abort.js";
import { actingUser, type CallOptions } from "./api.js";
import { checkConditions, withEpoch } from "./conditions.js";
import type { Connection } from "./connection.js";
import { ClientError, TigerChatError } from "./errors.js";
import { withKey } from "./keys.js";
import type { U64 } from "./protocol.js";
import { isDeletionInDoubt, mayRetry, retryDelay } from "./retry.js";

const CALLS_MAX = 4096;

export interface ClientCallOptions extends CallOptions {
  /** With `false`, a temporary failure ends the call too. */
  retry?: boolean;
}

interface Call {
  method: string;
  params: object;
  as: string | undefined;
  /** The room's epoch, if it was known at the time of the call. */
  epoch: U64 | undefined;
  /** The failure of an attempt that may have deleted the room. */
  doubt?: TigerChatError;
  /** It is to be sent as soon as there is a connection. */
  due: boolean;
  retry: boolean;
  failures: number;
  lastError?: TigerChatError;
  retryTimer?: ReturnType<typeof setTimeout>;
  settle(outcome: unknown, failed: boolean): void;
}

/** The error for work that a closed client can no longer do. */
export function closedError(cause?: TigerChatError): TigerChatError {
  return cause ?? new ClientError("closed", "the client is closed");
}

/** The error for a deadline that has passed, with the most telling cause. */
export function timeoutError(what: string, connection: Connection, lastError?: TigerChatError): ClientError {
  const { state } = connection;
  return new ClientError("timeout", `${what} timed out`, state.status === "reconnecting" ? state.error : lastError);
}

export class Calls {
  readonly #connection: Connection;
  readonly #deadline: number;
  readonly #calls = new Set<Call>();

  constructor(connection: Connection, deadline: number) {
    this.#connection = connection;
    this.#deadline = deadline;
    connection.on("state", (state) => {
      for (const call of this.#calls) {
        if (state.status === "closed") call.settle(closedError(state.error), true);
        else this.#send(call);
      }
    });
  }

  call<T>(method: string, params: object, options: ClientCallOptions = {}): Promise<T> {
    return new Promise((resolve, reject) => {
      const { signal, retry = true } = options;
      const as = actingUser(options);
      const { state } = this.#connection;
      throwIfAborted(signal);
      if (state.status === "closed") throw closedError(state.error);
      if (this.#calls.size >= CALLS_MAX) throw new ClientError("queue_full", `${CALLS_MAX} calls are unanswered`);
      checkConditions(method, params);
      const copy = snapshot(method === "report" ? { cluster: this.#connection.seenCluster, ...params } : params);
      const epoch = this.#connection.epochs.get((copy as { room?: string }).room);
      const abort = (): void => call.settle(abortReason(signal!), true);
      const deadline = setTimeout(() => call.settle(timeoutError(method, this.#connection, call.lastError), true), this.#deadline);
      const call: Call = {
        method, params: copy, as, epoch, retry, due: true, failures: 0,
        settle: (outcome, failed) => {
          this.#calls.delete(call);
          clearTimeout(deadline);
          clearTimeout(call.retryTimer);
          signal?.removeEventListener("abort", abort);
          (failed ? reject : resolve)(outcome as T);
        },
      };
      signal?.addEventListener("abort", abort);
      this.#calls.add(call);
      this.#send(call);
    });
  }

  #send(call: Call): void {
    const { link } = this.#connection;
    if (!link || !call.due) return;
    if (call.doubt && !link.checksConditions) return call.settle(call.doubt, true);
    call.due = false;
    call.params = withKey(call.method, call.params, this.#connection.now());
    const onReply = (outcome: unknown): void => {
      if (!this.#calls.has(call)) return;
      if (!(outcome instanceof TigerChatError)) return call.settle(outcome, false);
      if (!call.retry || !mayRetry(call.method, outcome, link.checksConditions)) return call.settle(outcome, true);
      if (isDeletionInDoubt(call.method, outcome)) call.doubt = outcome;
      call.lastError = outcome;
      const retry = (): void => {
        call.due = true;
        this.#send(call);
      };
      if (link === this.#connection.link) call.retryTimer = setTimeout(retry, retryDelay(outcome, call.failures++));
      else retry();
    };
    link.send(call.method, withEpoch(call.method, call.params, link.checksConditions ? call.epoch : undefined), onReply, call.as);
  }
}

/** A copy as JSON, so that a retry sends the same content even if the caller changes its object. */
export function snapshot<T extends object>(params: T): T {
  try {
    return JSON.parse(JSON.stringify(params)) as T;
  } catch (cause) {
    throw new ClientError("invalid_argument", "the parameters are not JSON", cause);
  }
}
