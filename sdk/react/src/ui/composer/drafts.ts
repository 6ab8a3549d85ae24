// What the user has typed or attached and not sent, by room and thread. It outlives the composer, so an upload continues in another room.
import type { Attachment, Message } from "tigerchat";

export interface Upload {
  id: number;
  name: string;
  controller: AbortController;
  /** From 0 to 1. */
  progress?: number;
  attachment?: Attachment;
}

interface DraftValue {
  text: string;
  uploads: readonly Upload[];
  /** The message that the box edits. The draft's own text returns afterwards. */
  editing?: { message: Message; text: string };
}

export class Draft {
  value: DraftValue = { text: "", uploads: [] };
  /** The message list of the same room and thread, while it is mounted. */
  list?: { messages: readonly Message[]; showEnd: () => void };
  readonly #listeners = new Set<() => void>();

  readonly watch = (listener: () => void): (() => void) => {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  };

  set(change: Partial<DraftValue>): void {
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

  cancelUploads(): void {
    for (const draft of this.#all.values()) for (const upload of draft.value.uploads) draft.removeUpload(upload);
  }
}
