// The backup, history with a link, and archives.
import assert from "node:assert/strict";
import { createDecipheriv, createHash, createHmac } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Device } from "../wasm/device.js";
import { bodies, device, names, pair, until } from "./support.js";

const derive = (secret, label) => createHmac("sha256", secret).update(`${label}\x01`).digest();

function decrypt(key, associated, bytes) {
  const cipher = createDecipheriv("aes-128-gcm", key.subarray(0, 16), bytes.subarray(0, 12));
  cipher.setAAD(Buffer.from(associated)).setAuthTag(bytes.subarray(-16));
  return Buffer.concat([cipher.update(bytes.subarray(12, -16)), cipher.final()]);
}

function secretOf(recoveryKey) {
  const digits = [...recoveryKey.replaceAll("-", "")].map((it) => "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567".indexOf(it));
  const bits = digits.map((it) => it.toString(2).padStart(5, "0")).join("");
  return Buffer.from(bits.match(/.{8}/g).slice(0, 32).map((it) => parseInt(it, 2)));
}

test("a link fills the new device's timeline", async (t) => {
  const { room, ada, bob } = await pair(t);
  await ada.publish(room, "early");
  await ada.close();

  const phone = await device(t, bob.user, { label: "phone", resend: false, onLinkCode: (code) => bob.linkDevice(code) });
  await until(t, phone.timeline(room), ({ messages }) => messages[0]?.body === "early");
  assert.equal((await bob.syncHistory()).sending, false);
  assert.deepEqual(await phone.syncHistory(), { backup: "off", sending: false, receiving: false });
});

test("the recovery key restores edits, but not what was erased after the last device was lost", async (t) => {
  const { room, ada, bob } = await pair(t);
  await bob.enableBackup();
  await ada.edit(room, (await ada.publish(room, "first")).seq, "edited");
  const { seq } = await ada.publish(room, "regretted");
  await bob.syncHistory();
  await bob.close();
  await ada.erase(room, seq);
  await ada.close();

  const next = await device(t, bob.user, { label: "next", recoveryKey: bob.recoveryKey });
  await next.syncHistory();
  assert.deepEqual(await bodies(next, room), ["edited", "erased"]);
  assert.equal((await next.localHistory(room)).length, 2);
});

test("a backup can be deleted and made again, and has the documented format", async (t) => {
  const { room, ada, bob } = await pair(t);
  const { seq, time } = await ada.publish(room, "hello");
  const secret = derive(secretOf(bob.recoveryKey), "tigerchat 1 backup");
  const vault = `tigerchat.vault.${derive(secret, "tigerchat 1 vault name").toString("hex", 0, 16)}`;
  const read = async (name) => (await bob.client.history(name, { current: true, consistency: "linearizable" })).messages[0].body;

  for (let round = 0; round < 2; round++) {
    await bob.deleteBackup();
    await bob.deleteBackup();
    await assert.rejects(read(vault), { reason: "room_unknown" });
    await bob.enableBackup();
    await bob.syncHistory();
  }

  const piece = decrypt(derive(secret, "tigerchat 1 vault key"), "", Buffer.from((await read(vault)).piece, "base64"));
  const item = piece.subarray(2 + room.length);
  const digest = createHash("sha256").update("tigerchat 1 copy").update((await read(room)).mls, "base64").digest();
  const copy = decrypt(derive(digest, "tigerchat 1 copy"), `${room} ${seq} ${seq} 0 ${time} ${ada.user}`, item.subarray(19, 19 + item.readUInt16BE(17)));
  assert.match(copy.toString(), /^[0-9a-f]{64} 1 .* "hello"$/);
});

test("an export right after the start has what was sent meanwhile", async (t) => {
  const { room, ada, bob } = await pair(t);
  await bob.close();
  for (const body of [1, 2, 3]) await ada.publish(room, body);

  const again = await device(t, bob.user);
  assert.equal(await again.importArchive(await again.exportArchive()), 3);
});

test("an archive of more than 8 MiB is exported in parts, and cannot be truncated", async (t) => {
  const { room, ada, bob } = await pair(t);
  await bob.close();
  for (const body of [1, 2, 3]) await ada.publish(room, body);

  // Three huge texts are much quicker than hundreds of messages.
  const body = JSON.stringify("x".repeat(3_000_000));
  const wrap = (store) => ({ ...store, texts: async (...range) => (await store.texts(...range)).map((text) => ({ ...text, body })) });
  const old = await device(t, bob.user, { wrap });
  const chunks = [];
  for await (const chunk of old.streamArchive()) chunks.push(chunk);
  await Promise.all([ada.close(), old.close()]);

  const next = await device(t, bob.user, { label: "next", recoveryKey: bob.recoveryKey });
  for (const cut of [chunks[0], chunks[0].subarray(0, 30)]) await assert.rejects(next.importArchive(cut), { code: 20004 });
  assert.equal(await next.importArchive(new Blob(chunks)), 3);
  assert.ok((await next.localHistory(room)).every((text) => text.body === body));
});

test("a trap of the device is reported as such", async (t) => {
  const bob = await device(t, ...names("bob"));
  t.mock.method(Device.prototype, "free", () => assert.fail(new Error("the value is borrowed")));
  t.mock.method(Device.prototype, "handle", () => assert.fail(new WebAssembly.RuntimeError("unreachable")));
  await assert.rejects(bob.exportArchive(), /has trapped/);
});

test("the golden archive of format 2 is accepted", async (t) => {
  const golden = (name) => readFileSync(new URL(`../../tests/golden/${name}`, import.meta.url));
  const bob = await device(t, "bob");
  assert.equal(await bob.importArchive(golden("archive-2"), JSON.parse(golden("backup-1.json")).recovery_key), 0);
});

test("a logout with a paused backup must discard the history", async (t) => {
  const { room, bob } = await pair(t);
  await bob.enableBackup();
  const phone = await device(t, bob.user, { label: "phone", recoveryKey: bob.recoveryKey });
  await bob.revokeDevice(phone.device);
  await bob.publish(room, "unsaved");

  await assert.rejects(bob.logout(), { reason: "history_unsaved" });
  await bob.logout({ discardHistory: true });
});
