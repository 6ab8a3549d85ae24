import type { App } from "../app.js";
import { byId, setText, syncRows } from "../dom.js";
import { describeRoom, plural, roomIcon } from "./parts.js";

const STATES = {
  connecting: ["connecting", "Connecting"],
  connected: ["online", "Online"],
  reconnecting: ["offline", "Reconnecting"],
  closed: ["offline", "Offline"],
} as const;

const KINDS = { open: "Open room", private: "Private room", direct: "Direct message" };

export function mountHeader(app: App): void {
  app.addView(() => {
    const { conversation, client, inbox } = app.session;
    const { kind, label } = describeRoom(app.session);
    const { members, presentCount, info } = conversation;
    setText(byId("title"), label);
    setText(byId("subtitle"), !info ? "" : (conversation.isEncrypted ? "End-to-end encrypted" : KINDS[kind]) + (kind !== "direct" && members.length > 0 ? ` · ${plural(members.length, "member")}` : ""));
    syncRows(byId("room-icon"), [{ key: kind + label, build: () => roomIcon(kind, label) }]);
    setText(byId("count"), String(presentCount));
    byId("show-people").ariaLabel = `People: ${presentCount} here now`;

    const isStalled = client.state.status === "connected" && !app.cluster.hasQuorum;
    const [state, text] = isStalled ? ["stalled", "No quorum"] : STATES[client.state.status];
    byId("state").dataset.state = state;
    setText(byId("state"), text);

    const { unread } = inbox.current;
    const title = `${unread > 0 ? `(${unread}) ` : ""}${label} · TigerChat`;
    if (document.title !== title) document.title = title;
    byId("menu").classList.toggle("unread", unread > 0);
    byId("menu").ariaLabel = unread > 0 ? `Rooms, ${unread} unread` : "Rooms";
  });
}
