// The parts of AbortSignal that React Native lacks: its signals have only `aborted` and the event.

export function abortReason(signal: AbortSignal): Error {
  return (signal.reason as Error | undefined) ?? Object.assign(new Error("the operation was aborted"), { name: "AbortError" });
}

export function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted) throw abortReason(signal);
}

/** A controller that is also aborted by `parent`. Abort it after use, which removes its listener from the parent. */
export function childController(parent: AbortSignal | undefined): AbortController {
  const child = new AbortController();
  const abort = (): void => child.abort();
  parent?.addEventListener("abort", abort);
  child.signal.addEventListener("abort", () => parent?.removeEventListener("abort", abort));
  if (parent?.aborted) abort();
  return child;
}
