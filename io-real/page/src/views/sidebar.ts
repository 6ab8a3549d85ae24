import type { Inbox, InboxRoom } from "tigerchat";
import type { App } from "../app.js";
import { button, byId, h, type Row, syncRows } from "../dom.js";
import { icon } from "../icons.js";
import { cleanName, madeUpName } from "../model/identity.js";
import { showAccount } from "./account.js";
import { askForDirect, askForRoom } from "./dialogs.js";
import type { Layout } from "./layout.js";
import { face, plural, roomIcon } from "./parts.js";

const BADGE_MAX = 99;

export function mountSidebar(app: App, layout: Layout): void {
  const name = byId<HTMLInputElement>("name");
  let shownUser: string | undefined;
  name.onchange = () => {
    const wanted = cleanName(name.value);
    if (wanted && wanted !== app.session.user) app.rename(wanted);
    name.value = app.session.user;
  };
  byId("account").onclick = () => app.attempt(showAccount(app));
  byId("add-room").onclick = () => askForRoom(app, layout);
  byId("add-direct").onclick = () => askForDirect(app, layout);

  let guest = madeUpName();
  byId("second").onclick = () => {
    guest = madeUpName();
    app.changed();
  };

  app.addView(() => {
    const { inbox, hidden, user, people, conversation } = app.session;
    const rows = ({ current }: Inbox, isDirect?: boolean): Row[] => current.rooms
      .filter(({ kind }) => isDirect === undefined || isDirect === (kind === "direct"))
      .map((item) => ({ item, label: app.session.label(item) }))
      .sort((a, b) => a.label.localeCompare(b.label))
      .map(({ item, label }) => roomRow(app, layout, item, label));
    syncRows(byId("rooms"), rows(inbox, false));
    syncRows(byId("directs"), rows(inbox, true));
    syncRows(byId("hidden"), rows(hidden));
    byId("hidden-rooms").hidden = hidden.current.rooms.length === 0;
    if (user !== shownUser) name.value = shownUser = user;
    syncRows(byId("my-face"), [{ key: user, state: people.get(user), build: () => face(people.get(user)) }]);
    byId<HTMLAnchorElement>("second").href = `?name=${guest}${conversation.info?.kind === "open" ? location.hash : ""}`;
  });
}

function roomRow(app: App, layout: Layout, item: InboxRoom, label: string): Row {
  const { room, kind, silenced, hidden } = item;
  const { unread = 0, mentions = 0 } = silenced || hidden ? {} : item;
  const isCurrent = room === app.session.conversation.room;
  const build = (): HTMLElement => {
    const badge = (text: string): HTMLElement => h("span", { class: "badge", "data-count": text });
    const facts = [label, kind === "private" && "private", silenced && "muted", unread && `${unread} unread`, mentions && plural(mentions, "mention")];
    const attributes = { class: unread > 0 && "unread", "data-action": "open", "aria-label": facts.filter(Boolean).join(", "), "aria-current": isCurrent && "page" };
    return h("li", {}, button(attributes, () => layout.showRoom(room),
      roomIcon(kind, label), h("bdi", { class: "label" }, label), silenced && icon("muted"),
      mentions > 0 && badge("@"), unread > 0 && badge(unread > BADGE_MAX ? `${BADGE_MAX}+` : String(unread)),
    ));
  };
  return { key: room, state: [label, unread, mentions, silenced, isCurrent], build };
}
