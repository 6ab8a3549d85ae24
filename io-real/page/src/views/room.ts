// The middle column: the timeline, the message box, and who is typing.
import { isError } from "tigerchat";
import type { App } from "../app.js";
import { button, byId, h, type Row, setText } from "../dom.js";
import type { Conversation } from "../model/conversation.js";
import type { Message } from "../model/entries.js";
import { Composer } from "./composer.js";
import type { Layout } from "./layout.js";
import { Log } from "./log.js";
import { type MessageContext, messageRow, outgoingRow } from "./message.js";
import { dateOf, describeRoom, roomIcon } from "./parts.js";

const INTRODUCTIONS = {
  open: "Anyone can join. Every message here is stored on a majority of the replicas.",
  private: "Only its members can read this room.",
  direct: "This is the start of your conversation. Nobody else can join it.",
};

export function mountRoom(app: App, layout: Layout): void {
  const log = new Log(byId("log"), () => onPosition());
  const composer = new Composer(app, byId("compose"), "text", () => log.toEnd());
  let shown: Conversation | undefined;
  byId("latest").onclick = () => {
    log.toEnd();
    log.element.focus();
  };

  function onPosition(): void {
    const { conversation, inbox } = app.session;
    byId("latest").hidden = log.follows;
    if (conversation !== shown) return;
    if (log.isNearStart && conversation.log.canLoadOlder && !conversation.olderFailed) void conversation.loadOlder();
    if (log.follows && !document.hidden && inbox.rooms.get(conversation.room)?.unread) conversation.markRead();
  }

  app.addView(() => {
    const { conversation, sending } = app.session;
    const { room } = conversation;
    const { kind, label } = describeRoom(app.session);
    if (conversation !== shown) log.toEnd();
    shown = conversation;
    const context = { app, layout, composer, inThread: false, changing: sending.changing(room) };
    const outgoing = sending.in(room, conversation.log).filter(({ parent }) => parent === undefined || parent !== conversation.thread);
    log.show([startRow(app), ...timelineRows(context, conversation), ...outgoing.map((message) => outgoingRow(app, message))]);
    const messages = conversation.log.folded.timeline.filter((item) => "text" in item);
    composer.show({ room, label: `Message ${kind === "open" ? "#" : ""}${label}`, messages });
    setText(byId("typing"), typingText(conversation.typing.users));
    onPosition();
  });
}

function startRow(app: App): Row {
  const { conversation } = app.session;
  const { error, isLoaded, log } = conversation;
  const { kind, label } = describeRoom(app.session);
  const build = (): HTMLElement => {
    if (error) {
      const retry = button({ class: "pill" }, () => app.visit(conversation.room), "Try again");
      const canRetry = app.session.client.state.status !== "closed" && !isError(error, "room_deleted");
      return h("div", { class: "start problem", role: "alert" }, h("h2", {}, headline(error)), h("p", {}, error.message), canRetry && retry);
    }
    if (!isLoaded) return h("p", { class: "note" }, "Loading…");
    if (log.canLoadOlder) return button({ id: "earlier", class: "pill" }, () => app.session.conversation.loadOlder(), "Earlier messages");
    if (log.hasOlder) return h("p", { class: "note" }, "This page does not go further back.");
    return h("div", { class: "start" }, roomIcon(kind, label), h("h2", { dir: "auto" }, label), h("p", {}, INTRODUCTIONS[kind]));
  };
  return { key: "start", state: [conversation.room, error?.message, isLoaded, log.canLoadOlder, log.hasOlder, kind, label], build };
}

function headline(error: Error): string {
  if (isError(error, "unauthenticated")) return "Choose another name";
  if (isError(error, "not_member") || isError(error, "banned")) return "You are not a member of this room";
  return isError(error, "room_deleted") ? "This room was deleted" : "This room cannot be shown";
}

function timelineRows(context: MessageContext, { log, newAfter }: Conversation): Row[] {
  const rows: Row[] = [];
  const divide = (key: string, text: string, className: string): void => {
    rows.push({ key, state: text, build: () => h("p", { class: className }, text) });
    previous = undefined;
  };
  let previous: Message | undefined;
  let day: string | undefined;
  let unreadAfter = newAfter ?? Infinity;
  for (const item of log.folded.timeline) {
    const date = dateOf(item.event.time);
    if (day !== date.toDateString()) divide((day = date.toDateString()), dayName(date), "divider");
    if ("note" in item) {
      divide(item.event.chain, item.note, "note");
      continue;
    }
    if (Number(item.event.seq) > unreadAfter) {
      divide("new", "New", "divider new");
      unreadAfter = Infinity;
    }
    rows.push(messageRow(context, item, previous));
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
