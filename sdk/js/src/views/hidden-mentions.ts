// The room's marker ends each mention that it passes, so a list without replies stops it before one in an unread reply.
import type { Client } from "../client.js";
import { isError } from "../errors.js";
import type { U64 } from "../protocol.js";

/** A push raises no floor, so a local read could be older than a mention or a thread's marker. */
const LATEST = { consistency: "linearizable" } as const;

/** What a timeline knows of the mentions that it does not list. */
export class HiddenMentions {
  /** No later entry that the timeline has passed is such a mention. */
  #lastPossible = 0;
  /** The highest marker that needed a check, and the highest that has passed one. */
  #wanted = 0;
  #reached = 0;

  get needsCheck(): boolean {
    return this.#reached === 0 || this.#reached < this.#lastPossible;
  }

  /** The marker that has yet to pass its check. */
  get held(): number | undefined {
    return this.#wanted > this.#reached ? this.#wanted : undefined;
  }

  suspect(seq: U64): void {
    this.#lastPossible = Math.max(this.#lastPossible, Number(seq));
  }

  /** Moves the marker towards `seq` one mention at a time, because the server names only the first. */
  async mark(client: Client, room: string, seq: number, read: (seq: number) => Promise<unknown>): Promise<void> {
    this.#wanted = Math.max(this.#wanted, seq);
    for (let marker = 0; marker < seq; ) {
      const info = await client.roomInfo(room, LATEST);
      const first = Number(info.first_mention ?? Infinity);
      if (first <= seq && (await isUnreadReply(client, room, String(first)))) {
        if (first - 1 > Number(info.read ?? 0)) await read(first - 1);
        return;
      }

      marker = Math.min(first, seq);
      await read(marker);
    }
    this.#reached = Math.max(this.#reached, seq);
  }
}

async function isUnreadReply(client: Client, room: string, seq: U64): Promise<boolean> {
  try {
    const [entry] = (await client.history(room, { from: seq, limit: 1 })).messages;
    if (!entry?.parent) return false;

    const { read = 0 } = await client.history(room, { thread: entry.parent, around_unread: true, limit: 1 });
    return Number(read) < Number(seq);
  } catch (error) {
    // Nobody can open a thread that has expired.
    if (isError(error, "parent_unknown") || isError(error, "position_gone")) return false;
    throw error;
  }
}
