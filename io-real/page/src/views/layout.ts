// Which of the three columns are shown. On a small screen the outer ones cover the room, which is then inert.
import type { App } from "../app.js";
import { byId, setText } from "../dom.js";

// The same widths as in styles/layout.css.
const phone = matchMedia("(max-width: 46rem)");
const narrow = matchMedia("(max-width: 68rem)");
const touch = matchMedia("(pointer: coarse)");

export class Layout {
  readonly #app: App;
  #showsMenu = false;
  #showsPeople = !narrow.matches;

  constructor(app: App) {
    this.#app = app;
    byId("menu").onclick = () => this.#setMenu(true);
    byId("close-menu").onclick = () => this.#setMenu(false);
    byId("show-people").onclick = () => (this.#panel === "people" ? this.#closePanel() : this.#openPeople());
    byId("close-panel").onclick = () => this.#closePanel();
    byId("scrim").onclick = () => this.#dismiss();
    byId("skip").onclick = () => this.showRoom();
    addEventListener("keydown", (event) => {
      if (event.key === "Escape" && !event.defaultPrevented && !document.querySelector("dialog[open]")) this.#dismiss();
    });
    for (const query of [phone, narrow]) {
      query.onchange = () => {
        this.#showsMenu = false;
        this.#showsPeople = !narrow.matches;
        app.render();
      };
    }
    app.addView(() => this.#render());
  }

  /** Goes to a room, or stays in this one, and uncovers it. */
  showRoom(room?: string): void {
    if (room !== undefined) this.#app.visit(room);
    this.#showsMenu = false;
    if (narrow.matches) {
      this.#showsPeople = false;
      this.#app.session.conversation.setThread();
    }
    this.#app.render();
    this.focusComposer();
  }

  openThread(seq: string): void {
    this.#app.session.conversation.setThread(seq);
    this.#app.render();
    byId(touch.matches ? "thread-log" : "thread-text").focus();
  }

  /** On a touch screen, focusing the message box would cover the room with a keyboard. */
  focusComposer(): void {
    if (!touch.matches) byId("text").focus();
  }

  get #panel(): "thread" | "people" | undefined {
    return this.#app.session.conversation.thread !== undefined ? "thread" : this.#showsPeople ? "people" : undefined;
  }

  #setMenu(shown: boolean): void {
    this.#showsMenu = shown;
    this.#app.render();
    byId(shown ? "close-menu" : "menu").focus();
  }

  #openPeople(): void {
    this.#app.session.conversation.setThread();
    this.#showsPeople = true;
    this.#app.render();
    byId("panel-title").focus();
  }

  #closePanel(): void {
    const { conversation } = this.#app.session;
    const { thread } = conversation;
    if (thread === undefined || narrow.matches) this.#showsPeople = false;
    conversation.setThread();
    this.#app.render();
    const opener = thread === undefined ? byId("show-people") : byId("log").querySelector<HTMLElement>(`[data-seq="${thread.seq}"]`);
    (opener ?? byId("log")).focus();
  }

  #dismiss(): void {
    if (this.#showsMenu) this.#setMenu(false);
    else if (this.#panel === "thread" || (this.#panel && narrow.matches)) this.#closePanel();
  }

  #render(): void {
    const panel = this.#panel;
    const isCovered = panel !== undefined && narrow.matches;
    document.body.dataset.panel = panel ?? "none";
    document.body.classList.toggle("menu", this.#showsMenu);
    byId("panel").hidden = panel === undefined;
    byId("thread").hidden = panel !== "thread";
    byId("details").hidden = panel !== "people";
    byId("scrim").hidden = !isCovered && !this.#showsMenu;
    byId("main").inert = isCovered || this.#showsMenu;
    byId("side").inert = isCovered || (phone.matches && !this.#showsMenu);
    byId("menu").ariaExpanded = String(this.#showsMenu);
    byId("show-people").ariaExpanded = String(panel === "people");
    setText(byId("panel-title"), panel === "thread" ? "Thread" : "People");
  }
}
