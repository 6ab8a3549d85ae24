import type { InboxChange } from "tigerchat";
import { type App, HOME_ROOM } from "../app.js";
import { button, byId, h, type Row, syncRows } from "../dom.js";
import { icon } from "../icons.js";
import { askForMembers, confirm } from "./dialogs.js";
import type { Layout } from "./layout.js";
import { face } from "./parts.js";

export function mountPeople(app: App, layout: Layout): void {
  app.addView(() => {
    const { members, present } = app.session.conversation;
    const here = new Set(present);
    const roles = new Map(members.map(({ user, role }) => [user, role]));
    const users = [...new Set([...present, ...roles.keys()])].sort((a, b) => Number(here.has(b)) - Number(here.has(a)) || a.localeCompare(b));
    syncRows(byId("people"), users.map((user) => personRow(app, layout, user, here.has(user), roles.get(user))));
    syncRows(byId("room-actions"), actionRows(app, layout));
  });
}

function personRow(app: App, layout: Layout, user: string, isHere: boolean, role = "member"): Row {
  const isSelf = user === app.session.user;
  const { canModerate, info } = app.session.conversation;
  const canRemove = canModerate && !isSelf && info?.kind === "private";
  const person = app.session.people.get(user);
  const isBlocked = app.session.client.blockList.current.users.has(user);
  const verb = isBlocked ? "Unblock" : "Block";
  const toggleBlock = (): void => app.attempt(app.session.client[isBlocked ? "unblock" : "block"](user));
  const write = (): void => app.attempt(app.session.client.directOpen([user]).then(({ room }) => layout.showRoom(room)));
  const remove = (): void => {
    const { client, conversation } = app.session;
    confirm(`Remove ${user}?`, "They can no longer read this room.", "Remove", () => client.memberRemove(conversation.room, user));
  };
  const build = (): HTMLElement => {
    const status = [person.name !== user && `@${user}`, isSelf ? "You" : isBlocked ? "Blocked" : isHere ? "Here now" : "Away", role !== "member" && role].filter(Boolean).join(" · ");
    return h("li", { "data-user": user, "data-here": isHere },
      face(person),
      h("span", { class: "label" }, h("bdi", {}, person.name), h("small", {}, status)),
      canRemove && button({ class: "icon-button", "data-action": "remove", "aria-label": `Remove ${user}`, title: "Remove" }, remove, icon("close")),
      !isSelf && button({ class: "icon-button", "data-action": "block", "aria-label": `${verb} ${user}`, title: verb }, toggleBlock, icon("ban")),
      !isSelf && button({ class: "icon-button", "data-action": "write", "aria-label": `Message ${user}`, title: "Direct message" }, write, icon("thread")),
    );
  };
  return { key: user, state: [person, isBlocked, isHere, isSelf, role, canRemove], build };
}

function actionRows(app: App, layout: Layout): Row[] {
  const { client, user, conversation } = app.session;
  const { room, info, error, canModerate } = conversation;
  if (!info || error) return [];
  const action = (text: string, onClick: () => void, key = text): Row => ({ key, state: [user, room, text], build: () => button({ class: "pill" }, onClick, text) });
  const thenGoHome = (command: () => Promise<unknown>) => () => command().then(() => layout.showRoom(HOME_ROOM));
  const leave = thenGoHome(() => client.memberRemove(room, user));
  const destroy = thenGoHome(() => client.roomDelete(room));
  const set = (change: InboxChange) => () => app.attempt(client.inboxSet(room, change).then(() => app.session.conversation.loadDetails()));

  const { silenced, hidden } = info;
  const rows = [
    action(silenced ? "Unmute room" : "Mute room", set({ silenced: !silenced }), "mute"),
    action(hidden ? "Unhide room" : "Hide room", set({ hidden: !hidden }), "hide"),
  ];
  if (info.kind === "direct") return rows;
  if (canModerate) rows.push(action("Add people", () => askForMembers(app)));
  if (info.role === "owner") {
    rows.push(action("Delete room", () => confirm("Delete this room?", "Its messages are removed for everyone. This cannot be undone.", "Delete", destroy)));
  } else if (room !== HOME_ROOM) {
    const consequence = info.kind === "open" ? "You can join it again at any time." : "Only an owner or a moderator can add you again.";
    rows.push(action("Leave room", () => confirm("Leave this room?", consequence, "Leave", leave)));
  }
  return rows;
}
