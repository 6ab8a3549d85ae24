// The message box of the room or of a thread. It also edits.
import type { Message } from "tigerchat";
import { attachmentsOf, withAttachments } from "tigerchat/attachments";
import type { App } from "../app.js";
import { button, h } from "../dom.js";
import { icon } from "../icons.js";
import { mentionsIn, textOf } from "../model/text.js";
import { inform, report } from "./notices.js";
import { Uploads } from "./uploads.js";

const SUGGESTIONS_MAX = 5;

interface Target {
  room: string;
  parent?: string;
  label: string;
  /** The messages above the box, of which the up arrow edits the user's last. */
  messages: readonly Message[];
}

export class Composer {
  readonly #app: App;
  readonly #form: HTMLFormElement;
  readonly #text: HTMLTextAreaElement;
  readonly #banner: HTMLElement;
  readonly #suggestions = h("div", { class: "reactions" });
  readonly #uploads: Uploads;
  readonly #onSend: () => void;
  /** What was typed and not sent, by room and thread. */
  readonly #drafts = new Map<string, string>();
  #target?: Target;
  #editing?: Message;

  constructor(app: App, parent: HTMLElement, id: string, onSend: () => void) {
    this.#app = app;
    this.#onSend = onSend;
    this.#uploads = new Uploads(app, parent.parentElement!);
    this.#text = h("textarea", { id, rows: "1", dir: "auto", enterkeyhint: "send" });
    this.#banner = h("div", { class: "editing", hidden: true }, icon("pencil"), "Editing your message", button({}, () => this.#stopEditing(), "Cancel"));
    const send = h("button", { class: "send", "aria-label": "Send" }, icon("send"));
    this.#form = h("form", { class: "composer" }, this.#banner, this.#suggestions, this.#uploads.list, this.#text, this.#uploads.chooser, send);
    this.#form.onsubmit = (event) => {
      event.preventDefault();
      this.#submit();
    };
    this.#text.onkeydown = (event) => this.#onKey(event);
    this.#text.oninput = () => this.#onInput();
    parent.append(this.#form);
  }

  show(target: Target): void {
    const hasMoved = keyOf(target) !== (this.#target && keyOf(this.#target));
    this.#target = target;
    if (hasMoved) this.#reset();
    this.#text.placeholder = target.label;
    this.#text.ariaLabel = this.#editing ? "Edit your message" : target.label;
    this.#uploads.show(this.#editing ? undefined : keyOf(target));
    this.#form.hidden = this.#app.session.conversation.error !== undefined;
  }

  edit(message: Message, text = textOf(message)): void {
    this.#editing = message;
    this.#banner.hidden = false;
    this.#text.value = text;
    this.#app.render();
    this.#text.focus();
  }

  #reset(): void {
    this.#editing = undefined;
    this.#banner.hidden = true;
    this.#text.value = this.#drafts.get(keyOf(this.#target!)) ?? "";
    this.#suggest();
  }

  /** Offers the members whose names complete a mention at the end of the text. Tab takes the first. */
  #suggest(): void {
    const { conversation, people, user: self } = this.#app.session;
    const [, start, typed] = /^(|.*\s)@(\S*)$/s.exec(this.#text.value) ?? [];
    const others = typed === undefined ? [] : conversation.members.filter(({ user }) => user !== self).map(({ user }) => people.get(user));
    const matches = others.filter(({ user, name }) => `${user} ${name}`.toLowerCase().includes(typed!.toLowerCase()));
    this.#suggestions.replaceChildren(...matches.slice(0, SUGGESTIONS_MAX).map(({ user, name }) => button({ class: "chip" }, () => {
      this.#text.value = `${start}@${user} `;
      this.#onInput();
      this.#text.focus();
    }, name !== user && h("bdi", {}, name), `@${user}`)));
  }

  #stopEditing(): void {
    this.#reset();
    this.#app.render();
    this.#text.focus();
  }

  #onInput(): void {
    this.#suggest();
    if (this.#editing || !this.#target) return;
    const { value } = this.#text;
    if (value) this.#drafts.set(keyOf(this.#target), value);
    else this.#drafts.delete(keyOf(this.#target));
    this.#app.session.conversation.typing.setTyping(value !== "");
  }

  #onKey(event: KeyboardEvent): void {
    if (event.isComposing) return;
    const { user } = this.#app.session;
    const last = event.key === "ArrowUp" && !this.#text.value && this.#target?.messages.findLast((message) => message.seq && message.author === user && !message.erased);
    const suggestion = event.key === "Tab" && !event.shiftKey && this.#suggestions.querySelector("button");
    if (event.key === "Enter" && !event.shiftKey) this.#submit();
    else if (event.key === "Escape" && this.#editing) this.#stopEditing();
    else if (suggestion) suggestion.click();
    else if (last) this.edit(last);
    else return;
    event.preventDefault();
  }

  #submit(): void {
    const [text, target, editing] = [this.#text.value.trim(), this.#target, this.#editing];
    if (!target) return;
    if (editing) {
      if (!text && attachmentsOf(editing.body).length === 0) return;
      this.#stopEditing();
      if (text !== textOf(editing)) this.#app.attempt(this.#saveEdit(target, editing, text));
      return;
    }
    if (this.#uploads.isBusy) return inform("A file is still uploading. Send the message when it is done.");
    const { attachments, restore } = this.#uploads.take();
    if (!text && attachments.length === 0) return;
    this.#text.value = "";
    this.#onInput();
    this.#text.focus();
    this.#onSend();
    const { conversation } = this.#app.session;
    const { timeline } = (target.parent && conversation.thread) || conversation;
    timeline.send({ text }, { mentions: mentionsIn(text), attachments }).catch((error: unknown) => {
      report(error);
      restore();
      this.#drafts.set(keyOf(target), [text, this.#drafts.get(keyOf(target))].filter(Boolean).join("\n"));
      if (!this.#editing) this.#reset();
    });
  }

  /** If the edit is refused, its text comes back. */
  async #saveEdit(target: Target, message: Message, text: string): Promise<void> {
    try {
      const mentions = mentionsIn(`${textOf(message)} ${text}`).length > 0 ? mentionsIn(text) : undefined;
      const { conversation, client } = this.#app.session;
      await (conversation.encryption ?? client).edit(target.room, message.seq!, withAttachments({ text }, attachmentsOf(message.body)), { mentions });
    } catch (error) {
      if (!this.#editing && keyOf(target) === keyOf(this.#target!)) this.edit(message, text);
      throw error;
    }
  }
}

function keyOf({ room, parent }: Target): string {
  return `${room} ${parent ?? ""}`;
}
