// A scrolling list of messages: it follows the end, keeps its place when rows appear above, and is walked with arrow keys.
import { type Row, syncRows } from "../dom.js";

/** Within this distance of an end, the list counts as being there. */
const NEAR_PX = 60;

export class Log {
  /** The user is at the end, and sees new messages as they arrive. */
  follows = true;
  readonly element: HTMLElement;
  #lastTop = 0;

  constructor(element: HTMLElement, onScroll: () => void) {
    this.element = element;
    element.onscroll = () => {
      this.#readScroll();
      onScroll();
    };
    element.onkeydown = (event) => this.#onKey(event);
    // Only the current message's controls are in the tab order, so that Tab leaves a long list in a few steps.
    element.addEventListener("focusin", ({ target }) => setTabStops(target, 0));
    element.addEventListener("focusout", ({ target }) => setTabStops(target, -1));
    new ResizeObserver(() => this.follows && this.toEnd()).observe(element);
  }

  get isNearStart(): boolean {
    return this.element.scrollTop < NEAR_PX * 3;
  }

  toEnd(): void {
    this.follows = true;
    this.#scrollTo(this.element.scrollHeight);
  }

  show(rows: Row[]): void {
    const { element } = this;
    this.#readScroll();
    // Any of the visible messages may be rebuilt, so all are candidates for keeping the place.
    const visible = this.follows ? [] : this.#messages().filter((row) => row.offsetTop >= element.scrollTop).slice(0, 10);
    const anchors = visible.map((row) => ({ row, offset: row.offsetTop - element.scrollTop }));
    syncRows(element, rows.map((row) => ({ ...row, build: () => setTabStops(row.build(), -1) })));
    const anchor = anchors.find(({ row }) => row.isConnected);
    if (this.follows) this.toEnd();
    else if (anchor) this.#scrollTo(anchor.row.offsetTop - anchor.offset);
  }

  /** Only a move upwards leaves the end: growing content or a shrinking window does not. */
  #readScroll(): void {
    const { scrollHeight, scrollTop, clientHeight } = this.element;
    if (scrollTop === this.#lastTop) return;
    this.follows = scrollHeight - scrollTop - clientHeight < (scrollTop < this.#lastTop ? 2 : NEAR_PX);
    this.#lastTop = scrollTop;
  }

  #scrollTo(top: number): void {
    if (Math.abs(top - this.element.scrollTop) >= 1) this.element.scrollTop = top;
    this.#lastTop = this.element.scrollTop;
  }

  #messages(): HTMLElement[] {
    return [...this.element.querySelectorAll<HTMLElement>("article")];
  }

  #onKey(event: KeyboardEvent): void {
    const messages = this.#messages();
    const at = messages.findIndex((message) => message.contains(event.target as Node));
    const last = messages.length - 1;
    const moves: Record<string, number> = { ArrowUp: at < 0 ? last : at - 1, ArrowDown: at < 0 ? last : at + 1, Home: 0, End: last };
    const next = messages[moves[event.key] ?? -1];
    if (!next) return;
    event.preventDefault();
    next.focus();
  }
}

function setTabStops<T>(within: T, tabIndex: number): T {
  const message = within instanceof Element ? within.closest("article") : null;
  for (const control of message?.querySelectorAll<HTMLElement>("button, a") ?? []) control.tabIndex = tabIndex;
  return within;
}
