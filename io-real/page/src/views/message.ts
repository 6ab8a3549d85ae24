import type { App } from "../app.js";
import { button, type Child, h, type Row } from "../dom.js";
import { icon, type IconName } from "../icons.js";
import { type Message, shownForm } from "../model/entries.js";
import type { Outgoing } from "../model/sending.js";
import type { Composer } from "./composer.js";
import { confirm, pickEmoji, showProof } from "./dialogs.js";
import type { Layout } from "./layout.js";
import { report } from "./notices.js";
import { dateOf, face, plural, richText } from "./parts.js";

/** Messages of one author within this time share a heading. */
const GROUP_MS = 300_000;
const REPLY_FACES = 3;
const clock = new Intl.DateTimeFormat([], { hour: "numeric", minute: "2-digit" });

export interface MessageContext {
  app: App;
  layout: Layout;
  composer: Composer;
  inThread: boolean;
  /** The messages with a change in the outbox. */
  changing: Set<string>;
}

export function messageRow(context: MessageContext, message: Message, previous?: Message): Row {
  const { event, text, edited, erased, reactions, replies } = message;
  const { user, conversation } = context.app.session;
  const continues = previous?.event.author === event.author && +dateOf(event.time) - +dateOf(previous.event.time) < GROUP_MS;
  const isChanging = context.changing.has(event.seq);
  const state = [user, event.verified, text, edited, erased, [...reactions], replies.length, continues, isChanging, conversation.canModerate];
  return { key: event.chain, state, build: () => build(context, message, continues, isChanging) };
}

function build(context: MessageContext, message: Message, continues: boolean, isChanging: boolean): HTMLElement {
  const { event, text, edited, erased } = message;
  const date = dateOf(event.time);
  const isEmoji = /^(\p{Extended_Pictographic}\uFE0F?\s?){1,3}$/u.test(text);
  const proofLabel = `Entry ${event.seq}, ${event.verified ? "verified" : "not verified"}`;
  const attributes = { class: continues ? "message continues" : "message", tabindex: "-1", "data-seq": event.seq };
  return h("article", { ...attributes, "aria-label": `${event.author}, ${clock.format(date)}: ${erased ? "erased" : text}` },
    face(event.author),
    h("div", { class: "by" },
      h("bdi", { class: "who" }, event.author),
      h("time", { datetime: date.toISOString(), title: date.toLocaleString() }, clock.format(date)),
    ),
    h("div", { class: "content" },
      earlierThreadLink(context, message),
      h("span", { class: erased ? "text erased" : isEmoji ? "text emoji" : "text", dir: "auto" }, ...(erased ? ["This message was erased."] : richText(text))),
      edited && h("span", { class: "aside" }, "(edited)"),
      isChanging && h("span", { class: "aside" }, "Saving…"),
      reactionChips(context, message),
      repliesLink(context, message),
    ),
    tools(context, message),
    button({ class: "proof", "data-action": "proof", "data-verified": event.verified, "aria-label": proofLabel, title: proofLabel }, () => showProof(event),
      event.seq, event.verified && icon("check"),
    ),
  );
}

function toggleReaction({ app }: MessageContext, message: Message, picked: string): void {
  const { event, reactions } = message;
  const emoji = shownForm(message, picked);
  const { client, user, conversation } = app.session;
  app.attempt(client[reactions.get(emoji)?.includes(user) ? "unreact" : "react"](conversation.room, event.seq, emoji));
}

function reactionChips(context: MessageContext, message: Message): Child {
  const chips = [...message.reactions].map(([emoji, users]) => {
    const attributes = { class: "chip", "data-action": `react ${emoji}`, title: users.join(", "), "aria-label": `${emoji} ${users.length}: ${users.join(", ")}` };
    const isOwn = users.includes(context.app.session.user);
    return button({ ...attributes, "aria-pressed": String(isOwn) }, () => toggleReaction(context, message, emoji), h("bdi", {}, emoji), String(users.length));
  });
  return chips.length > 0 && h("div", { class: "reactions" }, ...chips);
}

function repliesLink({ layout, inThread }: MessageContext, { event, replies }: Message): Child {
  if (inThread || replies.length === 0) return false;
  const authors = [...new Set(replies.map((reply) => reply.event.author))].slice(0, REPLY_FACES);
  return button({ class: "replies", "data-action": "replies" }, () => layout.openThread(event.seq), ...authors.map(face), plural(replies.length, "reply", "replies"));
}

/** A reply stands in the timeline only while the start of its thread is not loaded. */
function earlierThreadLink({ app, layout, inThread }: MessageContext, { event: { parent } }: Message): Child {
  if (inThread || parent === undefined) return false;
  const open = async (): Promise<void> => {
    const { conversation } = app.session;
    const isLoaded = await conversation.reach(parent);
    if (conversation !== app.session.conversation) return;
    if (isLoaded) layout.openThread(parent);
    else report("The start of that thread is too far back, or has expired.");
  };
  return button({ class: "replies", "data-action": "earlier" }, open, icon("thread"), "Reply in an earlier thread");
}

function tools(context: MessageContext, message: Message): Child {
  if (message.erased) return false;
  const { app, layout, composer, inThread } = context;
  const { client, user, conversation } = app.session;
  const { seq, author } = message.event;
  const tool = (name: IconName, label: string, onClick: (self: HTMLElement) => void): HTMLElement =>
    button({ class: "icon-button", "data-action": name, "aria-label": label, title: label }, onClick, icon(name));
  const erase = (): void => {
    confirm("Erase this message?", "Its text is removed for everyone. This cannot be undone.", "Erase", () => {
      app.attempt(client.erase(conversation.room, seq));
    });
  };
  return h("div", { class: "tools" },
    tool("smile", "React", (self) => pickEmoji(self, (emoji) => toggleReaction(context, message, emoji))),
    !inThread && tool("thread", "Reply in thread", () => layout.openThread(seq)),
    author === user && tool("pencil", "Edit", () => composer.edit(message)),
    (author === user || conversation.canModerate) && tool("bin", "Erase", erase),
  );
}

export function outgoingRow(app: App, message: Outgoing): Row {
  const { user, client, sending } = app.session;
  const { entry, text, error } = message;
  const status = client.state.status !== "connected" ? "Waiting for the connection" : app.cluster.hasQuorum ? "Sending" : "Waiting for a quorum";
  const build = (): HTMLElement =>
    h("article", { class: error ? "message pending refused" : "message pending", tabindex: "-1", "aria-label": `${error ? "Not sent" : status}: ${text}` },
      face(user),
      h("div", { class: "by" }, h("bdi", { class: "who" }, user), !error && h("span", { class: "status" }, icon("clock"), status)),
      h("div", { class: "content" },
        h("span", { class: "text", dir: "auto" }, text),
        error !== undefined && h("div", { class: "failure" },
          `Not sent: ${error}`,
          button({ "data-action": "retry" }, () => sending.retry(message), "Try again"),
          button({ "data-action": "dismiss" }, () => sending.dismiss(message), "Discard"),
        ),
      ),
    );
  return { key: entry.id, state: [status, error], build };
}
