import { emojiKey, type Message } from "tigerchat";
import type { App } from "../app.js";
import { button, type Child, h, type Row } from "../dom.js";
import { icon, type IconName } from "../icons.js";
import type { AnyTimeline } from "../model/conversation.js";
import { summaryOf, textOf } from "../model/text.js";
import type { Composer } from "./composer.js";
import { askForReport, confirm, pickEmoji, showProof } from "./dialogs.js";
import { fileList } from "./files.js";
import type { Layout } from "./layout.js";
import { inform } from "./notices.js";
import { dateOf, face, plural, richText } from "./parts.js";

/** Messages of one author within this time share a heading. */
const GROUP_MS = 300_000;
const READERS_NAMED = 3;
const clock = new Intl.DateTimeFormat([], { hour: "numeric", minute: "2-digit" });

export interface MessageContext {
  app: App;
  layout: Layout;
  composer: Composer;
  inThread: boolean;
}

/** `readers` are the users for whom this is the last message that they have read. */
export function messageRow(context: MessageContext, message: Message, previous?: Message, readers: string[] = []): Row {
  const { seq, author, time } = message;
  if (!time) return outgoingRow(context.app, message);
  const { user, conversation, client, people } = context.app.session;
  const continues = previous?.author === author && +dateOf(time) - +dateOf(previous.time ?? "") < GROUP_MS;
  const isChanging = client.pending.some(({ params }) => params.room === conversation.room && "seq" in params && params.seq === seq);
  const names = readers.slice(0, READERS_NAMED).map((reader) => people.get(reader).name).join(", ");
  const seenBy = readers.length > READERS_NAMED ? `${names} and ${readers.length - READERS_NAMED} more` : names;
  const state = [user, message, people.get(author), continues, isChanging, seenBy, conversation.canModerate, context.inThread && conversation.thread?.seq];
  return { key: message.id, state, build: () => build(context, message, continues, isChanging, seenBy) };
}

function build(context: MessageContext, message: Message, continues: boolean, isChanging: boolean, seenBy: string): HTMLElement {
  const { app } = context;
  const { seq, author, edited, erased, blocked } = message;
  const [date, person] = [dateOf(message.time!), app.session.people.get(author)];
  const cover = erased ? "This message was erased." : blocked && "A message from a user whom you have blocked.";
  const text = cover || textOf(message);
  const isEmoji = /^(\p{Extended_Pictographic}\uFE0F?\s?){1,3}$/u.test(text);
  const proofLabel = `Verify entry ${seq}`;
  const attributes = { class: continues ? "message continues" : "message", tabindex: "-1", "data-seq": seq };
  return h("article", { ...attributes, "aria-label": `${person.name}, ${clock.format(date)}: ${cover || summaryOf(message)}` },
    face(person),
    h("div", { class: "by" },
      h("bdi", { class: "who" }, person.name),
      // Anyone can choose any display name.
      person.name !== author && h("small", {}, h("bdi", {}, `@${author}`)),
      h("time", { datetime: date.toISOString(), title: date.toLocaleString() }, clock.format(date)),
    ),
    h("div", { class: "content" },
      earlierThreadLink(context, message),
      h("span", { class: cover || message.unreadable ? "text erased" : isEmoji ? "text emoji" : "text", dir: "auto" }, ...richText(text)),
      edited && h("span", { class: "aside" }, "(edited)"),
      isChanging && h("span", { class: "aside" }, "Saving…"),
      !cover && fileList(app, message, context.inThread),
      reactionChips(context, message),
      repliesLink(context, message),
      seenBy && h("small", { class: "seen" }, icon("check"), `Seen by ${seenBy}`),
    ),
    tools(context, message),
    button({ class: "proof", "data-action": "proof", "aria-label": proofLabel, title: proofLabel }, () => app.attempt(showProof(app, seq!)), seq),
  );
}

function toggleReaction({ app }: MessageContext, { seq, reactions }: Message, picked: string): void {
  const { client, conversation } = app.session;
  const isOwn = reactions.some(({ emoji, own }) => own && emojiKey(emoji) === emojiKey(picked));
  app.attempt(client[isOwn ? "unreact" : "react"](conversation.room, seq!, picked));
}

function reactionChips(context: MessageContext, message: Message): Child {
  const chips = message.reactions.map(({ emoji, count, own }) => {
    const attributes = { class: "chip", "data-action": `react ${emoji}`, "aria-label": `${emoji} ${count}`, "aria-pressed": String(own) };
    return button(attributes, () => toggleReaction(context, message, emoji), h("bdi", {}, emoji), String(count));
  });
  return chips.length > 0 && h("div", { class: "reactions" }, ...chips);
}

function repliesLink({ app, layout, inThread }: MessageContext, { seq, replies }: Message): Child {
  if (replies === 0 || (inThread && seq === app.session.conversation.thread?.seq)) return false;
  return button({ class: "replies", "data-action": "replies" }, () => layout.openThread(seq!), icon("thread"), plural(replies, "reply", "replies"));
}

/** A reply stands in the room's list only while the start of its thread is not loaded. */
function earlierThreadLink({ app, layout, inThread }: MessageContext, { parent }: Message): Child {
  if (inThread || parent === undefined) return false;
  const open = async (): Promise<void> => {
    const { conversation } = app.session;
    await conversation.reach(parent);
    if (conversation === app.session.conversation) layout.openThread(parent);
  };
  return button({ class: "replies", "data-action": "earlier" }, open, icon("thread"), "Reply in an earlier thread");
}

function tools(context: MessageContext, message: Message): Child {
  if (message.erased) return false;
  const { app, layout, composer, inThread } = context;
  const { client, user, conversation } = app.session;
  const [seq, author] = [message.seq!, message.author];
  const tool = (name: IconName, label: string, onClick: (self: HTMLElement) => void): HTMLElement =>
    button({ class: "icon-button", "data-action": name, "aria-label": label, title: label }, onClick, icon(name));
  const erase = (): void => {
    confirm("Erase this message?", "Its text and files are removed for everyone. This cannot be undone.", "Erase", () => {
      app.attempt(client.erase(conversation.room, seq));
    });
  };
  return h("div", { class: "tools" },
    tool("smile", "React", (self) => pickEmoji(self, (emoji) => toggleReaction(context, message, emoji))),
    !inThread && tool("thread", "Reply in thread", () => layout.openThread(seq)),
    author === user && tool("pencil", "Edit", () => composer.edit(message)),
    author !== user && tool("flag", "Report", () => askForReport(app, seq)),
    (author === user || conversation.canModerate) && tool("bin", "Erase", erase),
  );
}

function outgoingRow(app: App, message: Message): Row {
  const { user, client, people } = app.session;
  const [{ id }, text, person] = [message, summaryOf(message), people.get(user)];
  const error = message.status === "failed" ? message.error?.message : undefined;
  const retry = (): void => app.attempt(app.session.conversation.timeline.retry(id));
  const cancel = (): void => app.attempt(app.session.conversation.timeline.cancel(id).then((isGone) => isGone || inform("This message may have been sent already.")));
  const discard = (label: string): HTMLElement => button({ "data-action": "dismiss" }, cancel, label);
  const status = client.state.status !== "connected" ? "Waiting for the connection" : app.cluster.hasQuorum ? "Sending" : "Waiting for a quorum";
  const build = (): HTMLElement =>
    h("article", { class: error ? "message pending refused" : "message pending", tabindex: "-1", "aria-label": `${error ? "Not sent" : status}: ${text}` },
      face(person),
      h("div", { class: "by" }, h("bdi", { class: "who" }, person.name), !error && h("span", { class: "status" }, icon("clock"), status, discard("Cancel"))),
      h("div", { class: "content" },
        h("span", { class: "text", dir: "auto" }, text),
        error !== undefined && h("div", { class: "failure" },
          `Not sent: ${error}`,
          button({ "data-action": "retry" }, retry, "Try again"),
          discard("Discard"),
        ),
      ),
    );
  return { key: id, state: [status, error, person], build };
}

/** A button for the next page, if there is one. */
export function pageRows(app: App, timeline: () => AnyTimeline, side: "Older" | "Newer"): Row[] {
  const build = (): HTMLElement => button({ class: "pill" }, () => app.attempt(timeline()[`load${side}`]()), `${side} messages`);
  return timeline().current[`has${side}`] ? [{ key: side, build }] : [];
}
