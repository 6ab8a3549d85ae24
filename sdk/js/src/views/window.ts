// The steps that change a timeline's window and need reads. The timeline runs one step at a time.
import { isError } from "../errors.js";
import type { HistoryPage, ReadOptions, Summary, U64 } from "../protocol.js";
import { following, PAGE_MAX, type Pages } from "./pages.js";
import type { Side, TimelineState } from "./timeline-state.js";

export class WindowLoader {
  readonly pages: Pages;
  readonly #state: TimelineState;

  constructor(pages: Pages, state: TimelineState) {
    this.pages = pages;
    this.#state = state;
  }

  /** Replaces the window with this page or, if that has no message, with the nearest page that has one. */
  async replace(page: HistoryPage): Promise<void> {
    this.#state.reset(page);
    if (!this.#state.end("older")) await this.extend("older", page.from);
    if (!this.#state.end("newer")) await this.extend("newer", page.to);
  }

  /** Reads beyond `position` until a page has a message: one may cover only edits and reactions. */
  async extend(side: Side, position: U64 | undefined): Promise<void> {
    const isGlobal = this.#state.end("older")?.origin !== undefined;
    try {
      while (this.#state.more[side]) {
        if (position === undefined) return this.#state.reset(await this.pages.page({}));
        const page = await this.pages.page(side === "older" ? { before: position } : following(position, isGlobal));
        this.#state.extend(side, page);
        if (page.messages.length > 0) return;
        position = side === "older" ? page.from : page.to;
      }
    } catch (error) {
      if (!isError(error, "position_gone")) throw error;
      const page = await this.pages.page({});
      if (side === "newer") return this.#state.reset(page);
      this.#state.expire(page.first, true);
    }
  }

  async applySummary({ seq, messages, stale = "0" }: Summary): Promise<void> {
    for (const totals of messages) await this.repair(this.#state.applyTotals(totals));
    await this.refresh(Number(stale));
    this.#state.applied(Number(seq));
  }

  /** Reads the window's messages up to `last` again. Starting again would lose the pages that the user has scrolled to. */
  async refresh(last: number, options?: ReadOptions): Promise<void> {
    for (let seq = this.#state.seqAfter(0); seq <= last; ) {
      const page = await this.pages.read({ ...options, from: String(seq), limit: PAGE_MAX, current: true });
      this.#state.refresh(page);
      seq = this.#state.seqAfter(Number(page.to ?? seq));
    }
  }

  /** Reads this message again or, for any other entry, its parent. */
  async repair(stale: U64 | undefined, options?: ReadOptions): Promise<void> {
    if (!stale) return;
    const seq = this.#state.has(stale) ? stale : (await this.pages.read({ from: stale, limit: 1 })).messages[0]?.parent;
    if (seq && this.#state.has(seq)) this.#state.refresh(await this.pages.read({ ...options, from: seq, limit: 1, current: true }));
  }
}
