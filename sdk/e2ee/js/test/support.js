// What the tests of one file share: a development cluster, and users whose stores are in a temporary folder.
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after } from "node:test";
import { Client } from "tigerchat";
import { encryption } from "tigerchat-e2ee";
import { sqliteStore } from "tigerchat-e2ee/node";
import { startDev } from "../../../js/test/dev-server.js";

export const server = await startDev();
export const folder = mkdtempSync(join(tmpdir(), "tigerchat-e2ee-"));
after(async () => {
  await server.stop();
  rmSync(folder, { recursive: true });
});

let serial = 0;

/** Names that no other test has. */
export const names = (...stems) => stems.map((stem) => `${stem}${++serial}`);

export function connect(t, token, options) {
  const client = new Client({ url: server.url, token, ...options });
  t.after(() => client.close());
  return client;
}

/** A user's device, with its `client` and the `path` of its store. The same `label` opens the same store. */
export async function device(t, user, { label = "first", wrap = (store) => store, clientOptions, ...options } = {}) {
  const [client, path] = [connect(t, `demo:${user}`, clientOptions), join(folder, `${user}-${label}`)];
  return Object.assign(await encryption(client, { store: wrap(sqliteStore(path)), ...options }), { client, path, user });
}

/** A new room with one device of each of two new users. */
export async function pair(t, settings) {
  const [room, ...users] = names("room", "ada", "bob");
  const [ada, bob] = await Promise.all(users.map((user) => device(t, user)));
  await ada.createRoom(room, { members: [bob.user], ...settings });
  return { room, ada, bob };
}

/** The current body of each message, or the reason for which it has none. */
export async function bodies(secure, room) {
  const { messages } = await secure.history(room, { current: true, limit: 200, consistency: "linearizable" });
  return messages.map(({ body, unreadable }) => body ?? unreadable ?? "erased");
}

/** Keeps a view running during the test, and resolves with its first value that passes. */
export function until(t, view, passes) {
  return new Promise((resolve) => {
    let hasPassed = false;
    const check = (value) => (hasPassed ||= passes(value)) && resolve(value);
    t.after(view.watch(check));
    check(view.current);
  });
}
