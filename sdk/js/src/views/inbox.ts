// The IO of an inbox: it lists the rooms again after a reconnect, and after pushes that leave something unknown.
import { throwIfAborted } from "../abort.js";
import type { Client } from "../client.js";
import type { InboxRoom, Result } from "../protocol.js";
import { InboxList, type InboxValue } from "./inbox-state.js";
import { checkSizes, View } from "./view.js";

const PAGE_MAX = 100;
/** The pause after a listing, for each of its pages. It bounds the reads that busy rooms cause. */
const PAUSE_MS = 500;

export interface InboxOptions {
  /** The rooms that are loaded at first, and added by `loadMore`. The default is 30. */
  pageSize?: number;
  /** Lists only the rooms that the user has hidden, without last messages. */
  hidden?: boolean;
}

/** The live list of the user's rooms. */
export class Inbox extends View<InboxValue> {
  readonly #pageSize: number;
  readonly #hidden: true | undefined;
  #size: number;
  #list = new InboxList();
  #wake?: () => void;
  /** Resolves the calls of `loadMore`. It exists while the view runs. */
  #loads?: ((outcome?: Promise<void>) => void)[];

  constructor(client: Client, { pageSize = 30, hidden }: InboxOptions) {
    super(client);
    checkSizes({ pageSize });
    this.#hidden = hidden || undefined;
    this.#size = this.#pageSize = pageSize;
  }

  /** Resolves when another page is in `current`, or the view stops. Offline, it waits as long as any call. */
  async loadMore(): Promise<void> {
    if (!this.#loads || !this.#list.value.hasMore) return;
    this.#size = this.#list.value.rooms.length + this.#pageSize;
    this.#list.stale = true;
    this.#wake?.();
    return new Promise((resolve) => this.#loads!.push(resolve));
  }

  protected value(): InboxValue {
    const mark = (item: InboxRoom): InboxRoom =>
      item.last && this.client.blockList.current.users.has(item.last.author) ? { ...item, last: { ...item.last, blocked: true } } : item;
    return { ...this.#list.value, rooms: this.#list.value.rooms.map(mark) };
  }

  protected override clear(): void {
    this.#list = new InboxList();
    if (!this.#hidden) this.client.recent.drop("inbox");
    this.#settle();
  }

  protected override listen(): (() => void)[] {
    this.#loads = [];
    this.#restore();
    return [
      this.client.recent.on("change", () => this.#restore()),
      () => {
        this.#settle();
        this.#loads = undefined;
      },
      this.client.blockList.watch(() => this.changed()),
      this.client.on("state", () => (this.#list.stale = true)),
      this.client.on("room_changed", (change) => {
        // A push does not have the state of a hidden room.
        if (this.#hidden) this.#list.stale = true;
        else this.#list.apply(change);
        this.#keepCopy();
        this.changed();
        this.#wake?.();
      }),
    ];
  }

  protected async follow(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const size = this.#size;
      this.#list.beginListing();
      const pages = await this.#readPages(signal, size).catch((error: Error) => {
        if (!signal.aborted) this.#settle(error);
        throw error;
      });
      if (this.current.status !== "ready" || this.current.cached) await this.waitForBlocks(signal);
      throwIfAborted(signal);
      const before = this.#list.value.rooms;
      this.#list.endListing(pages, size);
      this.ready();
      this.#dropLostRooms(before);
      this.#keepCopy();
      this.caughtUp();
      if (size === this.#size) this.#settle();
      await this.pause(signal, PAUSE_MS * pages.length);
      while (!this.#list.stale && !signal.aborted && this.client.state.status !== "closed") {
        await this.pause(signal, undefined, (wake) => void (this.#wake = wake));
      }
    }
  }

  /** Shows the client's copy until the first listing has arrived. */
  #restore(): void {
    if (this.#hidden || !this.mayShowCopy) return;
    const copy = this.client.recent.get("inbox");
    this.#list.value = this.#firstPage(new InboxList(copy).value);
    this.showsCopy(copy !== undefined);
  }

  #keepCopy(): void {
    const { status, cached } = this.current;
    if (!this.#hidden && status === "ready" && !cached) this.client.recent.put("inbox", this.#firstPage(this.#list.value));
  }

  #firstPage(value: InboxValue): InboxValue {
    return { ...value, rooms: value.rooms.slice(0, this.#pageSize), hasMore: value.hasMore || value.rooms.length > this.#pageSize };
  }

  /** No push reports a room that the user lost while offline. It is missing from the times that the listing covers. */
  #dropLostRooms(before: readonly InboxRoom[]): void {
    if (this.#hidden) return;
    const { rooms, hasMore } = this.#list.value;
    const listed = new Set(rooms.map(({ room }) => room));
    const oldest = hasMore ? Number(rooms.at(-1)?.time) : -1;
    for (const { room, time } of before) if (!listed.has(room) && Number(time) > oldest) this.client.recent.dropRoom(room);
  }

  #settle(error?: Error): void {
    for (const resolve of this.#loads?.splice(0) ?? []) resolve(error && Promise.reject(error));
  }

  async #readPages(signal: AbortSignal, size: number): Promise<Result<"rooms">[]> {
    const pages: Result<"rooms">[] = [];
    for (let left = size; left > 0; ) {
      const page = await this.client.call("rooms", { before: pages.at(-1)?.before, limit: Math.min(left, PAGE_MAX), hidden: this.#hidden }, { signal });
      pages.push(page);
      left = page.more ? left - page.rooms.length : 0;
    }
    return pages;
  }
}
