// What an encrypted room shows in addition: what the server stores, safety numbers, and the user's devices.
import { Kind } from "tigerchat";
import type { App } from "../app.js";
import { button, byId, h, type Row } from "../dom.js";
import { field, form } from "./dialogs.js";

const SHOWN = 5;

export function mountEncryption(app: App): void {
  byId("encryption").onclick = () => app.attempt(showDetails(app));
  app.addView(() => (byId("encryption").hidden = !app.session.conversation.encryption));
}

export function lockedRow({ session: { device } }: App): Row {
  const { problem, linkCode } = device;
  const startOver = (): HTMLElement => button({ class: "pill" }, () => device.open(true), "Remove my other devices instead");
  const build = (): HTMLElement =>
    h("div", { class: "start" }, h("h2", {}, "This room is end-to-end encrypted"), h("p", {}, problem), h("p", { id: "link-code" }, linkCode), linkCode && startOver());
  return { key: "locked", state: [problem, linkCode], build };
}

async function showDetails(app: App): Promise<void> {
  const { client, conversation, device, user: self } = app.session;
  const encryption = device.require();
  const [{ messages }, devices] = await Promise.all([client.history(conversation.room), encryption.devices()]);
  const last = messages.findLast(({ kind, body }) => kind === Kind.message && body);
  const facts = h("dl", {}, h("dt", {}, "The server stores"), h("dd", {}, last ? JSON.stringify(last.body) : "No recent message"));
  for (const { user } of conversation.members.filter(({ user }) => user !== self).slice(0, SHOWN)) {
    facts.append(h("dt", {}, `Safety number with ${user}`), h("dd", {}, (await encryption.safetyNumber(user)) ?? "No device yet"));
  }
  for (const { device: id } of devices.filter((other) => other.device !== encryption.device)) {
    const revoke = (self: HTMLElement): void => app.attempt(encryption.revokeDevice(id).then(() => self.replaceWith("Revoked")));
    facts.append(h("dt", {}, `Your device ${id.slice(0, 6)}`), h("dd", {}, button({ class: "pill" }, revoke, "Revoke")));
  }
  const [codeField, code] = field("Link code", "Open this room under your name in another browser to get one.", { required: true });
  form("Encryption", "Link device", [facts, codeField], () => encryption.linkDevice(code.value));
}
