import { button, byId, h } from "../dom.js";
import { icon } from "../icons.js";

const NOTICES_MAX = 3;
const ANNOUNCEMENTS_MAX = 5;

/** Shows a problem until it is dismissed, or newer ones replace it. */
export function report(problem: unknown): void {
  inform(problem instanceof Error ? problem.message : String(problem), "notice bad");
}

export function inform(text: string, className = "notice"): void {
  const notices = byId("notices");
  for (const old of [...notices.children]) if (old.textContent === text) old.remove();
  const notice = h("div", { class: className }, h("p", {}, text));
  notice.append(button({ class: "icon-button", "aria-label": "Dismiss" }, () => notice.remove(), icon("close")));
  append(notices, notice, NOTICES_MAX);
}

export function clearNotices(): void {
  byId("notices").replaceChildren();
}

export function announce(text?: string): void {
  if (text === undefined) byId("announcer").replaceChildren();
  else append(byId("announcer"), h("p", {}, text), ANNOUNCEMENTS_MAX);
}

function append(parent: HTMLElement, child: HTMLElement, most: number): void {
  parent.append(child);
  if (parent.children.length > most) parent.firstElementChild?.remove();
}
