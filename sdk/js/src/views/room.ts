import { throwIfAborted } from "../abort.js";
import type { Client } from "../client.js";
import { Kind, type RoomChange, type RoomInfo } from "../protocol.js";
import { withState } from "./inbox-state.js";
import { View } from "./view.js";

/** An erasure can remove a setting. */
const CHANGING_KINDS: readonly number[] = [Kind.room, Kind.member, Kind.erasure];

export interface RoomValue {
  info?: RoomInfo;
}

/** A room's settings, and the user's role and state in it. */
export class RoomView extends View<RoomValue> {
  readonly #room: string;
  #info?: RoomInfo;
  /** The last push since the start of the latest read. It may be newer than that read. */
  #pushed?: RoomChange;

  constructor(client: Client, room: string) {
    super(client, room);
    this.#room = room;
  }

  protected value(): RoomValue {
    const pushed = this.#pushed;
    if (!this.#info || !pushed) return { info: this.#info };
    return { info: pushed.removed ? { ...this.#info, hidden: pushed.hidden } : withState(this.#info, pushed) };
  }

  protected override clear(): void {
    this.#info = undefined;
  }

  protected override listen(): (() => void)[] {
    const onChange = (change: RoomChange): void => {
      if (change.room !== this.#room) return;
      this.#info = this.value().info;
      this.#pushed = change;
      this.changed();
    };
    return [this.client.on("room_changed", onChange)];
  }

  protected async follow(signal: AbortSignal): Promise<void> {
    let readAt = 0;
    for await (const update of this.updates(signal, { reactions: "counts" })) {
      const isChange = update.type === "event" && CHANGING_KINDS.includes(update.event.kind) && Number(update.event.seq) > readAt;
      if (update.type === "live" || isChange || (update.type === "summary" && update.members_changed)) readAt = await this.#read(signal);
    }
  }

  /** Returns the head at which the room was read. */
  async #read(signal: AbortSignal): Promise<number> {
    this.#info = this.value().info;
    this.#pushed = undefined;
    // A push has no op that would raise the floor, so a local read could be older than it.
    const info = await this.client.call("room_info", { room: this.#room, consistency: "linearizable" }, { signal });
    throwIfAborted(signal);

    this.#info = info;
    this.ready();
    this.caughtUp();
    return Number(info.head);
  }
}
