import type { Client, OutboxChange, OutboxEntry } from "tigerchat";
import { textOf } from "./entries.js";
import type { Host } from "./host.js";
import type { RoomLog } from "./room-log.js";

/** One of the user's messages that the room does not show yet. */
export interface Outgoing {
  entry: OutboxEntry;
  room: string;
  parent?: string;
  text: string;
  /** Its position, once it is committed. */
  seq?: number;
  /** Why it was refused. */
  error?: string;
}

/** Follows the SDK's outbox. A message stays until its event is shown, or, if it was refused, until the user dismisses it. */
export class Sending {
  readonly #client: Client;
  readonly #host: Host;
  readonly #messages = new Map<string, Outgoing>();

  constructor(client: Client, host: Host) {
    this.#client = client;
    this.#host = host;
    client.on("outbox", (change) => {
      this.#onChange(change);
      host.changed();
    });
  }

  /** Resolves with whether the message is stored in the outbox. */
  send(room: string, text: string, parent?: string): Promise<boolean> {
    return new Promise((resolve) => {
      let isQueued = false;
      this.#client.publish(room, { text }, { parent, onQueued: () => resolve((isQueued = true)) }).catch((error: unknown) => {
        if (!isQueued) this.#host.report(error);
        resolve(false);
      });
    });
  }

  /** The outgoing messages of the open room. Forgets those that have arrived. */
  in(room: string, log: RoomLog): Outgoing[] {
    if (this.#messages.size === 0) return [];
    const shown = new Set([...log.folded.messages.values()].map(({ event }) => event.key));
    for (const [id, message] of this.#messages) {
      if (message.seq !== undefined && (message.room !== room || message.seq <= log.head)) this.#messages.delete(id);
    }
    return [...this.#messages.values()].filter((message) => message.room === room && !shown.has(message.entry.key ?? ""));
  }

  /** The messages of a room that have an edit, a reaction or an erasure in the outbox. */
  changing(room: string): Set<string> {
    return new Set(this.#client.pending.flatMap(({ params }) => (params.room === room && "seq" in params ? [String(params.seq)] : [])));
  }

  async retry(message: Outgoing): Promise<void> {
    this.dismiss(message);
    if (!(await this.send(message.room, message.text, message.parent))) this.#messages.set(message.entry.id, message);
    this.#host.changed();
  }

  dismiss({ entry }: Outgoing): void {
    this.#messages.delete(entry.id);
    this.#host.changed();
  }

  #onChange(change: OutboxChange): void {
    const { entry } = change;
    if (entry.method !== "publish") return;
    const { room, body, parent } = entry.params;
    const message: Outgoing = { entry, room, parent: parent?.toString(), text: textOf(body) };
    if (change.type === "sent") message.seq = Number(change.result.seq);
    if (change.type === "failed") {
      message.error = change.error.message;
      this.#host.announce(`A message was not sent: ${message.error}`);
    }
    this.#messages.set(entry.id, message);
  }
}
