// The newest entry of each room that the client has been notified of. Reading offline marks no more than that.
import type { InboxRoom, Push, U64 } from "../protocol.js";

const ROOMS_KEPT = 10_000;

export class Heads {
  readonly #rooms = new Map<string, { seq: U64; epoch: U64 | undefined }>();

  get(room: string): U64 | undefined {
    return this.#rooms.get(room)?.seq;
  }

  clear(): void {
    this.#rooms.clear();
  }

  onPush({ room, event, room_changed }: Push): void {
    this.#learn(room, event?.seq, event?.epoch);
    if (room_changed && "head" in room_changed) this.#learn(room, room_changed.head);
    else if (room_changed && !room_changed.hidden) this.#rooms.delete(room!);
  }

  onReply(params: { room?: string }, result: { room?: string; head?: U64; epoch?: U64; rooms?: InboxRoom[] }): void {
    this.#learn(params.room ?? result.room, result.head, result.epoch);
    for (const { room, head } of result.rooms ?? []) this.#learn(room, head);
  }

  #learn(room: string | undefined, seq: U64 | undefined, epoch?: U64): void {
    if (room === undefined || seq === undefined) return;
    const known = this.#rooms.get(room);
    if (known && epoch !== undefined && known.epoch === epoch && Number(known.seq) >= Number(seq)) return;
    this.#rooms.delete(room);
    this.#rooms.set(room, { seq, epoch: epoch ?? known?.epoch });
    if (this.#rooms.size > ROOMS_KEPT) this.#rooms.delete(this.#rooms.keys().next().value!);
  }
}
