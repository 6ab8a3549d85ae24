// The latest known epoch of each room, which tells it from other rooms of the same name.
import { isError, TigerChatError } from "../errors.js";
import { FOREIGN_REPLY } from "../generated/methods.js";
import type { InboxRoom, U64, U64Like } from "../protocol.js";

/** At least this many of the most recently seen rooms are remembered, and at most twice as many. */
const ROOMS_KEPT = 10_000;

export class Epochs {
  #recent = new Map<string, U64>();
  #older = new Map<string, U64>();

  get(room: string | undefined): U64 | undefined {
    return room === undefined ? undefined : (this.#recent.get(room) ?? this.#older.get(room));
  }

  /** A later room of a name has a higher epoch, so a late reply about an earlier one changes nothing. */
  learn(room: string | undefined, epoch: U64 | undefined): void {
    if (room === undefined || epoch === undefined || this.#recent.get(room) === epoch) return;
    const known = this.get(room);
    this.#recent.set(room, known !== undefined && BigInt(known) > BigInt(epoch) ? known : epoch);
    if (this.#recent.size >= ROOMS_KEPT) [this.#older, this.#recent] = [this.#recent, new Map<string, U64>()];
  }

  /** The room with this epoch is gone. The epoch of its successor stays. */
  forget(room: string, epoch: U64Like | null | undefined): void {
    if (this.get(room) !== String(epoch)) return;
    this.#recent.delete(room);
    this.#older.delete(room);
  }

  /** After a restore or a recovery, epochs are used again. */
  clear(): void {
    this.#recent.clear();
    this.#older.clear();
  }

  onReply(method: string, { room, epoch }: { room?: string; epoch?: U64Like | null }, outcome: object): void {
    if (outcome instanceof TigerChatError) {
      if (room === undefined) return;
      if (isError(outcome, "room_unknown")) this.forget(room, epoch ?? this.get(room));
      else if (isError(outcome, "epoch_mismatch") || isError(outcome, "room_deleted")) this.forget(room, epoch);
      return;
    }
    if (FOREIGN_REPLY.has(method)) return;
    const result = outcome as { room?: string; epoch?: U64; rooms?: InboxRoom[] };
    this.learn(room ?? result.room, result.epoch);
    if (method === "room_delete") this.forget(room!, result.epoch);
    if (method === "rooms") for (const item of result.rooms ?? []) this.learn(item.room, item.last?.epoch);
  }
}
