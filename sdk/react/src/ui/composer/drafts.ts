// What the user has typed or attached and not sent, by room and thread. It outlives the components, so an upload continues in another room.
//
// Invariant: drafts belong to one login, and end with it.
import { useEffect, useMemo, useSyncExternalStore } from "react";
import type { Attachment, Client, Message } from "tigerchat";
import { logins } from "../../identity.js";
import { textOf } from "../base/text.js";

export interface Upload {
  id: number;
  file: File;
  controller: AbortController;
  /** From 0 to 1. */
  progress?: number;
  attachment?: Attachment;
  error?: Error;
}

export interface Editing {
  message: Message;
  text: string;
  /** The client's cluster id when the edit began. Under another id, the message's number can name another message. */
  cluster: string | undefined;
}

interface DraftValue {
  text: string;
  uploads: readonly Upload[];
  /** The message that the box edits. The draft's own text returns afterwards. */
  editing?: Editing;
}

export class Draft {
  value: DraftValue = { text: "", uploads: [] };
  /** The message list of the same room and thread, while it is mounted. */
  list?: { messages: readonly Message[]; showEnd: () => void };
  readonly #listeners = new Set<() => void>();
  #hasEnded = false;

  readonly watch = (listener: () => void): (() => void) => {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  };

  get hasUnsavedEdit(): boolean {
    const { editing } = this.value;
    return editing !== undefined && editing.text !== textOf(editing.message);
  }

  get isEmpty(): boolean {
    return !this.value.text.trim() && this.value.uploads.length === 0 && !this.hasUnsavedEdit;
  }

  /** Empties it permanently: a send that fails later does not bring its text back. */
  end(): void {
    this.set({ text: "", uploads: [], editing: undefined });
    this.#hasEnded = true;
  }

  set(change: Partial<DraftValue>): void {
    if (this.#hasEnded) return;
    this.value = { ...this.value, ...change };
    for (const listener of this.#listeners) listener();
  }

  setUpload(id: number, change: Partial<Upload>): void {
    this.set({ uploads: this.value.uploads.map((upload) => (upload.id === id ? { ...upload, ...change } : upload)) });
  }

  removeUpload({ id, controller }: Upload): void {
    controller.abort();
    this.set({ uploads: this.value.uploads.filter((upload) => upload.id !== id) });
  }
}

export class Drafts {
  readonly #all = new Map<string, Draft>();

  of(room: string, thread = ""): Draft {
    const key = `${room} ${thread}`;
    if (!this.#all.has(key)) this.#all.set(key, new Draft());
    return this.#all.get(key)!;
  }

  get isEmpty(): boolean {
    return [...this.#all.values()].every((draft) => draft.isEmpty);
  }

  readonly clear = (): void => {
    for (const draft of this.#all.values()) draft.end();
    this.#all.clear();
  };
}

const byLogin = new WeakMap<object, Drafts>();
const watched = new WeakSet<Client>();

function draftsOf(client: Client): Drafts {
  const login = logins.get(client) ?? client;
  const drafts = byLogin.get(login) ?? new Drafts();
  byLogin.set(login, drafts);

  // The user may log out while no component is mounted, so the listener stays.
  if (!watched.has(client)) client.on("logout", drafts.clear);
  watched.add(client);
  return drafts;
}

/** The drafts of the client's login. They are only in memory, so the browser asks before it leaves a page that has any. */
export function useDrafts(client: Client): Drafts {
  const drafts = useMemo(() => draftsOf(client), [client]);
  useEffect(() => {
    const onLeave = (event: Event): void => void (drafts.isEmpty || event.preventDefault());
    window.addEventListener("beforeunload", onLeave);
    return () => window.removeEventListener("beforeunload", onLeave);
  }, [drafts]);
  return drafts;
}

export function useDraft<Value>(draft: Draft, read: () => Value): Value {
  return useSyncExternalStore(draft.watch, read, read);
}
