import type { App } from "../app.js";
import { button, byId, h, type Row, syncRows } from "../dom.js";
import { cleanName, madeUpName } from "../model/identity.js";
import type { Listing } from "../model/inbox.js";
import { askForDirect, askForRoom } from "./dialogs.js";
import type { Layout } from "./layout.js";
import { face, roomIcon } from "./parts.js";

const BADGE_MAX = 99;

export function mountSidebar(app: App, layout: Layout): void {
  const name = byId<HTMLInputElement>("name");
  name.value = app.session.user;
  name.onchange = () => {
    const wanted = cleanName(name.value);
    if (wanted && wanted !== app.session.user) app.rename(wanted);
    name.value = app.session.user;
  };
  byId("add-room").onclick = () => askForRoom(app, layout);
  byId("add-direct").onclick = () => askForDirect(app, layout);

  let guest = madeUpName();
  byId("second").onclick = () => {
    guest = madeUpName();
    app.changed();
  };

  const row = ({ room, kind, label, unread }: Listing): Row => {
    const isCurrent = room === app.session.conversation.room;
    const build = (): HTMLElement => {
      const badge = unread > 0 && h("span", { class: "badge", "data-count": unread > BADGE_MAX ? `${BADGE_MAX}+` : String(unread) });
      const description = [label, kind === "private" && "private", unread > 0 && `${unread} unread`].filter(Boolean).join(", ");
      const attributes = { class: unread > 0 && "unread", "data-action": "open", "aria-label": description, "aria-current": isCurrent && "page" };
      return h("li", {}, button(attributes, () => layout.showRoom(room), roomIcon(kind, label), h("bdi", { class: "label" }, label), badge));
    };
    return { key: room, state: [label, unread, isCurrent], build };
  };

  app.addView(() => {
    const { inbox, user, conversation } = app.session;
    const listings = [...inbox.rooms.values()].sort((a, b) => a.label.localeCompare(b.label));
    syncRows(byId("rooms"), listings.filter(({ kind }) => kind !== "direct").map(row));
    syncRows(byId("directs"), listings.filter(({ kind }) => kind === "direct").map(row));
    syncRows(byId("my-face"), [{ key: user, build: () => face(user) }]);
    byId<HTMLAnchorElement>("second").href = `?name=${guest}${conversation.info?.kind === "open" ? location.hash : ""}`;
  });
}
