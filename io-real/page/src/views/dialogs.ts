import type { App } from "../app.js";
import { button, type Child, h } from "../dom.js";
import type { Layout } from "./layout.js";
import { inform } from "./notices.js";
import { dateOf } from "./parts.js";

const EMOJI = ["👍", "❤️", "😂", "🎉", "🐯", "🔥", "👀", "🙏", "🚀", "✅", "🤔", "😢"];
const SCREEN_MARGIN_PX = 8;

export function open(attributes: Record<string, string>, ...children: Child[]): HTMLDialogElement {
  const dialog = h("dialog", attributes, ...children);
  dialog.onclose = () => dialog.remove();
  // The content fills the dialog, so only its backdrop is hit directly.
  dialog.onmousedown = (event) => {
    if (event.target !== dialog) return;
    event.preventDefault();
    dialog.close();
  };
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** A dialog that stays open, with the error, until `submit` succeeds. Its result is passed to `then`. */
export function form<T>(title: string, verb: string, fields: Child[], submit: () => T | Promise<T>, then?: (result: T) => void): HTMLDialogElement {
  const problem = h("p", { class: "failure", role: "alert" });
  const accept = h("button", { class: "pill primary" }, verb);
  const buttons = h("div", { class: "buttons" }, button({ class: "pill" }, () => dialog.close(), "Cancel"), accept);
  const content = h("form", {}, h("h2", { dir: "auto" }, title), ...fields, problem, buttons);
  const dialog = open({ "aria-label": title }, content);
  content.onsubmit = async (event) => {
    event.preventDefault();
    if (accept.ariaDisabled) return;
    accept.ariaDisabled = "true";
    try {
      const result = await submit();
      dialog.close();
      then?.(result);
    } catch (error) {
      problem.textContent = (error as Error).message;
    }
    accept.ariaDisabled = null;
  };
  return dialog;
}

export function field(label: string, hint: string, attributes: Record<string, string | boolean>): [HTMLElement, HTMLInputElement] {
  const input = h("input", { autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes });
  return [h("label", { class: "field" }, label, input, h("small", {}, hint)), input];
}

function namesField(app: App, label: string, required: boolean): [HTMLElement, () => string[]] {
  const [element, input] = field(label, "Separate several names with commas.", { required, list: "known-people" });
  const { conversation, user: self } = app.session;
  const known = conversation.members.filter(({ user }) => user !== self).map(({ user }) => h("option", { value: user }));
  return [h("div", {}, element, h("datalist", { id: "known-people" }, ...known)), () => input.value.split(/[\s,]+/).filter(Boolean)];
}

export function confirm(title: string, consequence: string, verb: string, act: () => unknown): void {
  form(title, verb, [h("p", {}, consequence)], act);
}

export function askForRoom(app: App, layout: Layout): void {
  const rule = "Letters, digits and . _ : -";
  const [nameField, name] = field("Name", rule, { required: true, maxlength: "128", pattern: "#?[A-Za-z0-9._:\\-]+", title: rule });
  const isPrivate = h("input", { type: "checkbox" });
  const [membersField, members] = namesField(app, "Members", false);
  membersField.hidden = true;
  const isEncrypted = h("input", { type: "checkbox" });
  membersField.append(h("label", { class: "choice" }, isEncrypted, "Encrypt it end to end"));
  isPrivate.onchange = () => (membersField.hidden = !isPrivate.checked);
  const submit = async (): Promise<string> => {
    const { client, user, device } = app.session;
    const room = name.value.replace(/^#/, "");
    const settings = { members: members().filter((other) => other !== user) };
    if (!isPrivate.checked) await client.roomOpen(room);
    else await (isEncrypted.checked ? device.require().createRoom(room, settings) : client.roomCreate(room, settings));
    return room;
  };
  const fields = [nameField, h("label", { class: "choice" }, isPrivate, "Create it as a private room"), membersField];
  form("Join or create a room", "Continue", fields, submit, (room) => layout.showRoom(room));
}

export function askForDirect(app: App, layout: Layout): void {
  const [element, names] = namesField(app, "To", true);
  form("New direct message", "Continue", [element], () => app.session.client.directOpen(names()), ({ room }) => layout.showRoom(room));
}

export function askForMembers(app: App): void {
  const { client, conversation } = app.session;
  const [element, names] = namesField(app, "Names", true);
  // Adding a member again would reset their role.
  const isNew = (name: string): boolean => !conversation.members.some(({ user }) => user === name);
  form("Add people", "Add", [element], () => Promise.all(names().filter(isNew).map((user) => client.memberSet(conversation.room, user))));
}

export function pickEmoji(anchor: HTMLElement, onPick: (emoji: string) => void): void {
  const pick = (emoji: string): void => {
    dialog.close();
    onPick(emoji);
  };
  const { right, bottom } = anchor.getBoundingClientRect();
  const dialog = open({ class: "picker", "aria-label": "Choose a reaction" }, h("div", {}, ...EMOJI.map((emoji) => button({}, () => pick(emoji), emoji))));
  const clamp = (wanted: number, most: number): string => `${Math.max(SCREEN_MARGIN_PX, Math.min(wanted, most - SCREEN_MARGIN_PX))}px`;
  dialog.style.left = clamp(right - dialog.offsetWidth / 2, innerWidth - dialog.offsetWidth);
  dialog.style.top = clamp(bottom + SCREEN_MARGIN_PX, innerHeight - dialog.offsetHeight);
}

/** A timeline's pages have current bodies, which the chain does not cover, so the entry is read with its predecessor. */
export async function showProof({ session: { client, conversation } }: App, seq: string): Promise<void> {
  const { messages } = await client.history(conversation.room, { before: Number(seq) + 1, limit: 2 });
  const entry = messages.at(-1);
  if (!entry) return inform("This message has expired.");
  const { op, time, key, chain, verified, body } = entry;
  const verdict = verified
    ? "This page has computed the same chain value from the original message and the entry before it."
    : "This entry was not checked. That needs the entry before it, and a page on HTTPS or localhost.";
  const stored = conversation.isEncrypted && { "The server stores": JSON.stringify(body) ?? "Only a digest" };
  const facts = { Committed: dateOf(time).toLocaleString(), "Log position": op, Key: key, Chain: chain, ...stored };
  const list = h("dl", {}, ...Object.entries(facts).flatMap(([term, value]) => [h("dt", {}, term), h("dd", {}, value)]));
  const close = h("div", { class: "buttons" }, h("button", { class: "pill" }, "Close"));
  open({ "aria-label": `Entry ${seq}` }, h("form", { method: "dialog" }, h("h2", {}, `Entry ${seq}`), h("p", {}, verdict), list, close));
}

export function askForReport(app: App, seq: string): void {
  const { client, conversation } = app.session;
  const [element, reason] = field("Reason", "Only the application's backend can read reports.", {});
  form("Report this message", "Report", [element], () => client.report(conversation.room, seq, reason.value || undefined), () => inform("Your report was sent."));
}
