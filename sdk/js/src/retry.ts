import { abortReason, throwIfAborted } from "./abort.js";
import { isError, isTemporary, ServerError, type TigerChatError } from "./errors.js";
import { KEYED, LATE_KEY, UNREPEATABLE } from "./generated/methods.js";

const BACKOFF_FIRST_MS = 250;
const BACKOFF_MAX_MS = 10_000;

/** The default time for a call, with all of its retries. */
export const DEADLINE_MS = 30_000;

/** Full jitter: a random wait below a limit that doubles with each failure. */
export function backoff(failures: number): number {
  return Math.random() * Math.min(BACKOFF_MAX_MS, BACKOFF_FIRST_MS * 2 ** failures);
}

/** The wait before a retry: what the server asks for, or else the backoff. */
export function retryDelay(error: unknown, failures: number): number {
  const asked = error instanceof ServerError ? error.details.retry_after_ms : undefined;
  return asked === undefined ? backoff(failures) : asked + backoff(0) / 5;
}

/** Waits, and rejects at once when the signal is aborted. */
export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    throwIfAborted(signal);
    const end = (): void => {
      clearTimeout(timer);
      signal?.removeEventListener("abort", end);
      if (signal?.aborted) reject(abortReason(signal));
      else resolve();
    };
    const timer = setTimeout(end, ms);
    signal?.addEventListener("abort", end);
  });
}

/** Whether a call may be sent again after this error. `hasFeature` is whether its edge is known to list "conditions". */
export function mayRetry(method: string, error: TigerChatError, hasFeature: boolean): boolean {
  const mayRepeat = KEYED.has(method) || !UNREPEATABLE.has(method);
  return isTemporary(error) && mayRepeat && (hasFeature || !isDeletionInDoubt(method, error));
}

/** Such a deletion must not be repeated on an edge without "conditions", which ignores its key and could delete the next room. */
export function isDeletionInDoubt(method: string, error: TigerChatError): boolean {
  if (!LATE_KEY.has(method) || !UNREPEATABLE.has(method)) return false;
  return !(["rate_limited", "too_many_in_flight", "upgrade_pending"] as const).some((name) => isError(error, name));
}
