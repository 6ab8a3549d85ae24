// The search box, and the dialog with its hits.
import { isError } from "tigerchat";
import { search, type SearchHit } from "tigerchat/search";
import type { App } from "../app.js";
import { button, byId, type Child, h } from "../dom.js";
import { open } from "./dialogs.js";
import type { Layout } from "./layout.js";
import { inform } from "./notices.js";
import { dateOf, plural, richText } from "./parts.js";

const MISSING = "Search is a service of its own. Build it in services/, and run:\n`tigerchat dev --search http://127.0.0.1:7895`\n"
  + "`tigerchat-search init search --dev`\n`tigerchat-search run --config search/search.toml`";
/** The most characters that are shown before the first match. */
const LEAD_MAX = 80;

export function mountSearch(app: App, layout: Layout): void {
  byId("search").onsubmit = (event) => {
    event.preventDefault();
    const query = byId<HTMLInputElement>("query").value.trim();
    if (query) showHits(app, layout, query);
  };
}

function showHits(app: App, layout: Layout, query: string): void {
  const [list, status, closed] = [h("ul", { class: "hits" }), h("p", { role: "status" }), new AbortController()];
  const more = button({ class: "pill", hidden: true }, load, "More");
  const buttons = h("div", { class: "buttons" }, more, h("button", { class: "pill" }, "Close"));
  const dialog = open({ class: "wide", "aria-label": "Search" }, h("form", { method: "dialog" }, h("h2", { dir: "auto" }, query), status, list, buttons));
  dialog.addEventListener("close", () => closed.abort());
  let cursor: string | undefined;
  void load();

  async function load(): Promise<void> {
    more.hidden = true;
    status.textContent = "Searching…";
    try {
      const page = await search(app.session.client, { query, cursor }, closed);
      const rows = page.hits.map((hit) => hitRow(app, hit, () => {
        dialog.close();
        app.attempt(jump(app, layout, hit));
      }));
      list.append(...rows);
      rows[0]?.querySelector("button")!.focus();
      cursor = page.cursor;
      status.textContent = list.children.length > 0 ? plural(list.children.length, "message") : "Nothing was found. Encrypted rooms are not searched.";
    } catch (error) {
      status.replaceChildren(h("span", { class: "text" }, ...(isError(error, "unsupported") ? richText(MISSING) : [(error as Error).message])));
    }
    more.hidden = !cursor;
  }
}

function hitRow({ session }: App, hit: SearchHit, onClick: () => void): HTMLElement {
  const listing = session.listing(hit.room);
  const where = listing ? session.label(listing) : hit.room;
  const heading = h("small", {}, h("bdi", {}, where), " · ", h("bdi", {}, hit.user), ` · ${dateOf(hit.time).toLocaleString()}`);
  return h("li", {}, button({}, onClick, heading, h("span", { class: "excerpt", dir: "auto" }, ...marked(hit))));
}

function marked({ text, highlights }: SearchHit): Child[] {
  let at = Math.max(0, (highlights[0]?.start ?? 0) - LEAD_MAX);
  // The excerpt must not begin inside a surrogate pair.
  if (text.codePointAt(at - 1)! > 0xffff) at--;
  const parts: Child[] = [at > 0 && "…"];
  for (const { start, end } of highlights) {
    parts.push(text.slice(at, start), h("mark", {}, text.slice(Math.max(at, start), end)));
    at = Math.max(at, end);
  }
  return [...parts, text.slice(at)];
}

async function jump(app: App, layout: Layout, { room, seq, parent }: SearchHit): Promise<void> {
  // Pages are loaded from the newest one back.
  if (app.session.conversation.timeline.current.hasNewer) app.session.open(app.session.conversation.room);
  layout.showRoom(room);
  const { conversation } = app.session;
  await conversation.reveal(seq, parent);
  if (conversation !== app.session.conversation) return;
  app.render();
  const row = byId(parent ? "thread-log" : "log").querySelector<HTMLElement>(`[data-seq="${seq}"]`);
  if (!row) return inform("This message is no longer there.");
  row.scrollIntoView({ block: "center" });
  row.focus({ preventScroll: true });
}
