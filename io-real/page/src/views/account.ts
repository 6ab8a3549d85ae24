// The dialogs for the user's own profile, blocks and data.
import type { App } from "../app.js";
import { button, h } from "../dom.js";
import { deleteUser, exportUser } from "../model/backend.js";
import { madeUpName } from "../model/identity.js";
import { field, form } from "./dialogs.js";
import { inform } from "./notices.js";
import { plural, save } from "./parts.js";

export async function showAccount(app: App): Promise<void> {
  const { client, user, conversation } = app.session;
  const [profile] = (await client.users([user])).users;
  const [nameField, name] = field("Display name", `Others mention you as @${user}.`, { value: profile?.name ?? "" });
  const [avatarField, avatar] = field("Avatar", "An emoji, such as 🐯", { value: profile?.avatar ?? "" });
  const action = (text: string, act: () => Promise<unknown> | void): HTMLElement => button({ class: "pill" }, () => {
    dialog.close();
    app.attempt(Promise.resolve(act()));
  }, text);
  const unblocks = [...client.blockList.current.users].map((other) => action(`Unblock ${other}`, () => client.unblock(other)));
  const actions = h("div", { class: "reactions" }, action("Export my data", () => download(user)), action("Delete my account", () => askToDelete(app)), ...unblocks);
  const dialog = form("Your account", "Save", [nameField, avatarField, actions], async () => {
    await client.userSet({ name: name.value.trim(), avatar: avatar.value.trim() });
    // Profiles are not pushed. A user who misses this signal sees the change when their cache expires.
    client.signal(conversation.room, "profile").catch(() => {});
  });
}

async function download(user: string): Promise<void> {
  save(new Blob([JSON.stringify(await exportUser(user), null, 2)], { type: "application/json" }), `${user}.json`);
}

function askToDelete(app: App): void {
  const { client, user } = app.session;
  const erase = h("input", { type: "checkbox", checked: true });
  const status = h("p", { role: "status" }, "You leave every room, and your profile is removed. This cannot be undone.");
  form("Delete your account?", "Delete", [status, h("label", { class: "choice" }, erase, "Also erase all that I wrote")], async () => {
    // A message that commits after its room was searched would stay.
    await client.flush();
    const { erased, kept } = await deleteUser(user, erase.checked, (percent) => (status.textContent = `Deleting: ${percent} %`));
    history.replaceState(null, "", location.pathname);
    app.rename(madeUpName());
    inform(`Deleted ${user}, and erased ${plural(erased, "entry", "entries")}.${kept.length > 0 ? ` Immutable rooms keep theirs: ${kept.join(", ")}` : ""}`);
  });
}
