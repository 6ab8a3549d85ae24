// The IO of an inbox: it lists the rooms again after a reconnect, and after pushes that leave something unknown.
import type { Client } from "../client.js";
import type { Result } from "../protocol.js";
import { InboxList, type InboxValue } from "./inbox-state.js";
import { checkSizes, View } from "./view.js";

const PAGE_MAX = 100;
/** The pause after a listing, for each of its pages. It bounds the reads that busy rooms cause. */
const PAUSE_MS = 500;

export interface InboxOptions {
  /** The rooms that are loaded at first, and added by `loadMore`. The default is 30. */
  pageSize?: number;
  /** Lists only the rooms that the user has hidden. */
  hidden?: boolean;
}

/** The live list of the user's rooms. */
export class Inbox extends View<InboxValue> {
  readonly #pageSize: number;
  readonly #hidden: true | undefined;
  #size: number;
  #list = new InboxList();
  #wake?: () => void;

  constructor(client: Client, { pageSize = 30, hidden }: InboxOptions) {
    super(client);
    checkSizes({ pageSize });
    this.#hidden = hidden || undefined;
    this.#size = this.#pageSize = pageSize;
  }

  /** Extends the list by a page, as soon as there is a connection. */
  loadMore(): void {
    if (!this.#list.value.hasMore) return;
    this.#size = this.#list.value.rooms.length + this.#pageSize;
    this.#list.stale = true;
    this.#wake?.();
  }

  protected value(): InboxValue {
    return this.#list.value;
  }

  protected override clear(): void {
    this.#list = new InboxList();
  }

  protected override listen(): (() => void)[] {
    return [
      this.client.on("state", () => (this.#list.stale = true)),
      this.client.on("room_changed", (change) => {
        // A push does not have the state of a hidden room.
        if (this.#hidden) this.#list.stale = true;
        else this.#list.apply(change);
        this.changed();
        this.#wake?.();
      }),
    ];
  }

  protected async follow(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      const size = this.#size;
      this.#list.beginListing();
      const pages = await this.#readPages(signal, size);
      signal.throwIfAborted();
      this.#list.endListing(pages, size);
      this.ready();
      this.caughtUp();
      await this.pause(signal, PAUSE_MS * pages.length);
      while (!this.#list.stale && !signal.aborted && this.client.state.status !== "closed") {
        await this.pause(signal, undefined, (wake) => void (this.#wake = wake));
      }
    }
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
