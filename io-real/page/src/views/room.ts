// The middle column: the timeline, the message box, and who is typing.
import { isError, type Message } from "tigerchat";
import type { App } from "../app.js";
import { button, byId, h, type Row, setText } from "../dom.js";
import type { Conversation } from "../model/conversation.js";
import { Composer } from "./composer.js";
import { lockedRow, mountEncryption } from "./encryption.js";
import type { Layout } from "./layout.js";
import { Log } from "./log.js";
import { type MessageContext, messageRow, pageRows } from "./message.js";
import { dateOf, describeRoom, roomIcon } from "./parts.js";

const INTRODUCTIONS = {
  open: "Anyone can join. Every message here is stored on a majority of the replicas.",
  private: "Only its members can read this room.",
  direct: "This is the start of your conversation. Nobody else can join it.",
};

export function mountRoom(app: App, layout: Layout): void {
  const log = new Log(byId("log"), () => onPosition());
  const composer = new Composer(app, byId("compose"), "text", toLatest);
  let shown: Conversation | undefined;
  mountEncryption(app);
  byId("latest").onclick = () => {
    toLatest();
    log.element.focus();
  };

  function toLatest(): void {
    const { timeline, room } = app.session.conversation;
    if (timeline.current.hasNewer) app.session.open(room);
    log.toEnd();
  }

  function onPosition(): void {
    const { conversation } = app.session;
    const { timeline, info, error, olderFailed } = conversation;
    const { hasOlder, hasNewer } = timeline.current;
    byId("latest").hidden = log.follows && !hasNewer;
    if (conversation !== shown || !info || error) return;
    if (log.isNearStart && hasOlder && !olderFailed && !(hasNewer && log.follows)) void conversation.loadOlder();
    // If it fails, the badge stays until the next attempt.
    if (log.follows && !document.hidden) timeline.markRead().catch(() => {});
  }

  app.addView(() => {
    const { conversation, people } = app.session;
    const { room } = conversation;
    const { kind, label } = describeRoom(app.session);
    if (conversation !== shown) log.toEnd();
    shown = conversation;
    const context = { app, layout, composer, inThread: false };
    const loaded = new Set(conversation.messages.map(({ seq }) => seq));
    const messages = conversation.messages.filter(({ seq, parent }) => !parent || (seq ? !loaded.has(parent) : parent !== conversation.thread?.seq));
    const pages = (side: "Older" | "Newer"): Row[] => (conversation.error ? [] : pageRows(app, () => app.session.conversation.timeline, side));
    log.show([conversation.isLocked ? lockedRow(app) : (pages("Older")[0] ?? startRow(app)), ...timelineRows(context, conversation, messages), ...pages("Newer")]);
    byId("compose").inert = conversation.isLocked;
    composer.show({ room, label: `Message ${kind === "open" ? "#" : ""}${label}`, messages });
    setText(byId("typing"), typingText(conversation.typing.current.users.map((user) => people.get(user).name)));
    onPosition();
  });
}

function startRow(app: App): Row {
  const { conversation } = app.session;
  const { error, timeline } = conversation;
  const isLoaded = timeline.current.status === "ready";
  const { kind, label } = describeRoom(app.session);
  const build = (): HTMLElement => {
    if (error) {
      const retry = button({ class: "pill" }, () => app.visit(conversation.room), "Try again");
      const canRetry = app.session.client.state.status !== "closed" && !isError(error, "room_deleted");
      return h("div", { class: "start problem", role: "alert" }, h("h2", {}, headline(error)), h("p", {}, error.message), canRetry && retry);
    }
    if (!isLoaded) return h("p", { class: "note" }, "Loading…");
    return h("div", { class: "start" }, roomIcon(kind, label), h("h2", { dir: "auto" }, label), h("p", {}, INTRODUCTIONS[kind]));
  };
  return { key: "start", state: [conversation.room, error?.message, isLoaded, kind, label], build };
}

function headline(error: Error): string {
  if (isError(error, "unauthenticated")) return "Choose another name";
  if (isError(error, "not_member") || isError(error, "banned")) return "You are not a member of this room";
  return isError(error, "room_deleted") ? "This room was deleted" : "This room cannot be shown";
}

function timelineRows(context: MessageContext, { receipts, newAfter }: Conversation, messages: Message[]): Row[] {
  const rows: Row[] = [];
  const divide = (key: string, text: string, className: string): void => {
    rows.push({ key, state: text, build: () => h("p", { class: className }, text) });
    previous = undefined;
  };
  let previous: Message | undefined;
  let day: string | undefined;
  let unreadAfter = newAfter ?? Infinity;
  const readers = new Map<Message | undefined, string[]>();
  for (const [user, read] of receipts.current.markers) {
    const last = messages.findLast(({ seq }) => Number(seq) <= Number(read));
    if (last?.author !== user) readers.set(last, [...(readers.get(last) ?? []), user]);
  }
  for (const item of messages) {
    const date = item.time && dateOf(item.time);
    if (date && day !== date.toDateString()) divide((day = date.toDateString()), dayName(date), "divider");
    if (Number(item.seq) > unreadAfter) {
      divide("new", "New", "divider new");
      unreadAfter = Infinity;
    }
    rows.push(messageRow(context, item, previous, readers.get(item)));
    previous = item;
  }
  return rows;
}

function dayName(date: Date): string {
  return date.toDateString() === new Date().toDateString() ? "Today" : date.toLocaleDateString([], { dateStyle: "full" });
}

function typingText(users: string[]): string {
  if (users.length > 2) return "Several people are typing";
  return users.length === 0 ? "" : `${users.join(" and ")} ${users.length === 1 ? "is" : "are"} typing`;
}
