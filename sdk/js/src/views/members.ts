import { throwIfAborted } from "../abort.js";
import type { Client } from "../client.js";
import { Kind, type Member, type Op, type Result } from "../protocol.js";
import { checkSizes, View } from "./view.js";

const PAGE_MAX = 1000;
const EMPTY: MembersValue = { members: [], count: 0, hasMore: false };

export interface MembersOptions {
  /** The members that are loaded at first, and added by `loadMore`. The default is 100. */
  pageSize?: number;
}

export interface MembersValue {
  /** As the method `members` lists them. Only `ReadReceipts` keeps their markers current. */
  members: readonly Member[];
  /** It includes the members that are not loaded. */
  count: number;
  hasMore: boolean;
}

/** The live list of a room's members. */
export class Members extends View<MembersValue> {
  readonly #room: string;
  readonly #pageSize: number;
  #size: number;
  #value = EMPTY;
  #listedAt?: Op;
  #signal?: AbortSignal;
  #turn = Promise.resolve();

  constructor(client: Client, room: string, { pageSize = 100 }: MembersOptions = {}) {
    super(client, room);
    checkSizes({ pageSize });
    this.#room = room;
    this.#size = this.#pageSize = pageSize;
  }

  /** Resolves when another page is in `current`, or the view stops. Offline, it waits as long as any call. */
  async loadMore(): Promise<void> {
    const signal = this.#signal;
    if (!signal || !this.#value.hasMore) return;

    this.#size = this.#value.members.length + this.#pageSize;
    try {
      await this.#listInTurn(signal);
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  }

  protected value(): MembersValue {
    return this.#value;
  }

  protected override clear(): void {
    this.#value = EMPTY;
  }

  protected async follow(signal: AbortSignal): Promise<void> {
    this.#signal = signal;
    for await (const update of this.updates(signal, { reactions: "counts" })) {
      const isChange = update.type === "event" && update.event.kind === Kind.member && !this.#includes(update.event);
      if (update.type !== "live" && !isChange && !(update.type === "summary" && update.members_changed)) continue;

      await this.#listInTurn(signal);
      this.ready();
      this.caughtUp();
    }
  }

  #includes({ shard, op }: Op): boolean {
    return shard === this.#listedAt?.shard && Number(op) <= Number(this.#listedAt.op);
  }

  #listInTurn(signal: AbortSignal): Promise<void> {
    const list = (): Promise<void> => this.#list(signal);
    return (this.#turn = this.#turn.then(list, list));
  }

  async #list(signal: AbortSignal): Promise<void> {
    const pages: Result<"members">[] = [];
    for (let left = this.#size; left > 0; ) {
      const after = pages.at(-1)?.members.at(-1)?.user;
      const page = await this.client.call("members", { room: this.#room, after, limit: Math.min(left, PAGE_MAX) }, { signal });
      pages.push(page);
      left = page.more ? left - page.members.length : 0;
    }
    throwIfAborted(signal);

    const { count, more } = pages.at(-1)!;
    this.#listedAt = pages[0];
    this.#value = { members: pages.flatMap((page) => page.members), count, hasMore: more };
    this.changed();
  }
}
