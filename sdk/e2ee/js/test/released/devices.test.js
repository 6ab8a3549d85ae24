// The last release's package with this one. `.ci/compatibility` builds it into the folder that RELEASED names.
import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { startDev } from "../../../../js/test/dev-server.js";
import { profile, publish, start, stored } from "../browser.js";
import { bodies, connect, device, folder, names } from "../support.js";

const { RELEASED } = process.env;
const { encryption } = await import(pathToFileURL(join(RELEASED, "dist/index.js")));
const { sqliteStore } = await import(pathToFileURL(join(RELEASED, "dist/stores/sqlite.js")));

/** `device` opens the same store for the same label. */
async function released(t, user, { label = "first", ...options } = {}) {
  const store = sqliteStore(join(folder, `${user}-${label}`));
  return Object.assign(await encryption(connect(t, `demo:${user}`), { store, ...options }), { user });
}

async function mixedRoom(t) {
  const [room, ...users] = names("room", "ada", "bob");
  const current = await device(t, users[0]);
  const old = await released(t, users[1]);
  await old.createRoom(room, { members: [current.user] });
  await old.publish(room, "from old");
  await current.publish(room, "from current", { idempotency_key: "job" });
  return { room, current, old };
}

test("devices of both releases share a room, and link and revoke each other", async (t) => {
  const { room, current, old } = await mixedRoom(t);
  const ignored = [];
  for (const it of [current, old]) it.on("ignored", (event) => ignored.push(event));
  assert.equal(await old.safetyNumber(current.user), await current.safetyNumber(old.user));

  const newPhone = await device(t, old.user, { label: "phone", onLinkCode: (code) => old.linkDevice(code) });
  const oldPhone = await released(t, current.user, { label: "phone", onLinkCode: (code) => current.linkDevice(code) });
  const all = [newPhone, oldPhone, current, old];
  for (const [index, it] of all.entries()) await it.publish(room, index);
  for (const it of all) assert.deepEqual((await bodies(it, room)).slice(2), [0, 1, 2, 3]);

  const closed = [newPhone, oldPhone].map((it) => new Promise((resolve) => it.on("closed", resolve)));
  await old.revokeDevice(newPhone.device);
  await current.revokeDevice(oldPhone.device);
  for (const { error } of await Promise.all(closed)) assert.equal(error.reason, "device_removed");

  const { seq } = await current.publish(room, "typo");
  await current.edit(room, seq, "edited");
  for (const it of [current, old]) assert.deepEqual(await bodies(it, room), ["from old", "from current", 0, 1, 2, 3, "edited"]);
  assert.deepEqual(ignored, []);
});

test("a released device reads a message that states whom it has left out", async (t) => {
  const { current, old } = await mixedRoom(t);
  const [room, invitee] = names("invited", "cy");
  await current.createRoom(room, { members: [old.user, invitee] });

  assert.deepEqual((await current.publish(room, "welcome")).left_out, [invitee]);
  assert.deepEqual(await bodies(old, room), ["welcome"]);
});

test("a released device reads the removal of a file as an edit", async (t) => {
  const { room, current, old } = await mixedRoom(t);
  const file = await current.upload(room, new Blob(["plan"]));
  const { seq } = await current.publish(room, "look", { attachments: [file] });
  assert.equal(await (await old.download(room, file)).text(), "plan");

  await current.removeAttachment(room, seq, file.id);
  assert.deepEqual((await bodies(old, room)).at(-1), { text: "look", attachments: [] });
});

test("a released store opens with its waiting message, and a released archive is imported", async (t) => {
  const { room, current, old } = await mixedRoom(t);
  await old.sync(room);
  const archive = await old.exportArchive();
  await old.close();
  const undecided = await released(t, old.user, { approve: () => new Promise(() => {}) });
  await undecided.timeline(room).send("waiting");
  await undecided.close();

  const upgraded = await device(t, old.user);
  await upgraded.flush();
  assert.equal(upgraded.device, old.device);
  for (const it of [current, upgraded]) {
    assert.deepEqual(await bodies(it, room), ["from old", "from current", "waiting"]);
    await it.close();
  }

  const next = await device(t, old.user, { label: "next", recoveryKey: old.recoveryKey });
  assert.equal(await next.importArchive(archive), 2);
  assert.deepEqual((await bodies(next, room)).slice(0, 2), ["from old", "from current"]);
});

test("the released default store opens only for its deployment, and a released tab gives way", async (t) => {
  const other = await startDev();
  t.after(() => other.stop());
  const [room, user] = names("room", "bob");
  const open = await profile(t, user);
  const old = await open({ folder: RELEASED });
  const id = await start(old);
  await old.evaluate((room) => window.secure.createRoom(room), room);
  await publish(old, room, "old");
  await old.evaluate(() => window.secure.close());

  assert.match(await start(await open({ url: other.url })), new RegExp(`^(?!${id})[0-9a-f]{32}$`));
  assert.equal(await start(old), id);

  const current = await open();
  assert.equal(await start(current), id);
  assert.notEqual(await publish(old, room, "late"), "sent");
  assert.equal(await publish(current, room, "new"), "sent");
  assert.deepEqual(await stored(current, room), ["old", "new"]);
});
