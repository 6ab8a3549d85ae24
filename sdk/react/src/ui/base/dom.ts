// What the components need of the browser.
import { type KeyboardEvent, useSyncExternalStore } from "react";

/** The `keyCode` of a key that an input method has taken. */
const PROCESS_KEY = 229;

export function classes(...names: (string | false | undefined)[]): string {
  return names.filter(Boolean).join(" ");
}

/** Safari ends a composition before it reports the key that confirms it, so `isComposing` is not enough. */
export function isForInputMethod({ nativeEvent }: KeyboardEvent): boolean {
  return nativeEvent.isComposing || nativeEvent.keyCode === PROCESS_KEY;
}

export function isTouchScreen(): boolean {
  return matchMedia("(pointer: coarse)").matches;
}

/** On a touch screen, focusing the message box would cover the messages with a keyboard. */
export function focusInput(within: Element | null | undefined): void {
  within?.querySelector<HTMLElement>(isTouchScreen() ? ".tc-log" : "textarea")?.focus();
}

/** A ref that sets `inert`, whose prop has different types in React 18 and 19. */
export function inertIf(isInert: boolean): (element: HTMLElement | null) => void {
  return (element) => void element?.toggleAttribute("inert", isInert);
}

export function save(blob: Blob, name: string): void {
  const href = URL.createObjectURL(blob);
  Object.assign(document.createElement("a"), { href, download: name }).click();
  URL.revokeObjectURL(href);
}

function watchVisibility(notify: () => void): () => void {
  document.addEventListener("visibilitychange", notify);
  return () => document.removeEventListener("visibilitychange", notify);
}

export function useIsPageVisible(): boolean {
  return useSyncExternalStore(watchVisibility, () => !document.hidden, () => false);
}
