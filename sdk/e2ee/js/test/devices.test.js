// Identities, archives, and what befalls a store.
import assert from "node:assert/strict";
import { copyFileSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { bodies, connect, device, folder, names, pair } from "./support.js";

test("a new device needs a link or the recovery key, and keeps the safety number", async (t) => {
  const { room, ada, bob } = await pair(t);
  const number = await ada.safetyNumber(bob.user);
  assert.match(number, /^(\d{5} ){11}\d{5}$/);
  await ada.publish(room, "early");
  await assert.rejects(device(t, bob.user, { label: "phone" }), { code: 20001 });
  await assert.rejects(device(t, bob.user, { label: "phone", recoveryKey: ada.recoveryKey }), { code: 20002 });
  await assert.rejects(bob.linkDevice("ABCD"), { code: 20003 });
  const phone = await device(t, bob.user, { label: "phone", resend: false, onLinkCode: (code) => bob.linkDevice(code, { history: false }) });
  const tablet = await device(t, bob.user, { label: "tablet", resend: false, recoveryKey: `\ufeff${phone.recoveryKey.toLowerCase()}\r\n` });
  await ada.publish(room, "late");
  for (const added of [phone, tablet]) assert.deepEqual([await bodies(added, room), await added.safetyNumber(ada.user)], [["before_join", "late"], number]);

  const closed = new Promise((resolve) => phone.on("closed", resolve));
  await tablet.revokeDevice(phone.device);
  assert.equal((await closed).error.code, 20005);
  assert.ok(!readFileSync(phone.path).includes('late\\"'));
  assert.deepEqual((await ada.devices(bob.user)).map((it) => it.device), [bob.device, tablet.device]);
});

test("of two first devices that start at once, only one makes the identity", async (t) => {
  const [user] = names("twin");
  const results = await Promise.allSettled(["phone", "laptop"].map((label) => device(t, user, { label })));
  const [winner, loser] = results.toSorted((a, b) => a.status.localeCompare(b.status));
  assert.equal(loser.reason?.code, 20001);
  assert.deepEqual((await winner.value.devices()).map((it) => it.device), [winner.value.device]);
  const label = results[0] === loser ? "phone" : "laptop";
  const second = await device(t, user, { label, onLinkCode: (code) => winner.value.linkDevice(code) });
  assert.equal(second.recoveryKey, winner.value.recoveryKey);
});

test("a member without a usable key package is reported, and an archive can be of one room", async (t) => {
  const { room, ada, bob } = await pair(t);
  await bob.close();
  await bob.client.call("device_set", { device: bob.device, version: 1000, replace: true, last_resort: "AAAA" });
  const unreachable = [];
  ada.on("unreachable", ({ user }) => unreachable.push(user));
  await ada.publish(room, "unread");
  assert.deepEqual([...new Set(unreachable)], [bob.user]);
  assert.equal(await ada.importArchive(await ada.exportArchive(room)), 1);
});

test("a revoked device's link code is refused", async (t) => {
  const [bob, codes] = [await device(t, ...names("bob")), []];
  const phone = await device(t, bob.user, { label: "phone", onLinkCode: (code) => bob.linkDevice((codes[0] = code)) });
  await bob.revokeDevice(phone.device);
  await assert.rejects(bob.linkDevice(codes[0]), { code: 20003 });
  assert.equal((await bob.devices(bob.user)).length, 1);
});

test("an erasure reaches the store of a hidden room after a minute", async (t) => {
  const { room, ada, bob } = await pair(t);
  const { seq } = await ada.publish(room, "regretted");
  await bob.client.inboxSet(room, { hidden: true });
  await bob.close();
  let wrap;
  const erased = new Promise((resolve) => {
    wrap = (store) => ({ ...store, apply: (writes) => store.apply(writes).then(() => writes.some(({ type }) => type === "erase") && resolve()) });
  });
  const again = await device(t, bob.user, { wrap });
  await again.sync(room);
  assert.equal((await again.localHistory(room)).length, 1);
  await ada.erase(room, seq);
  const { now } = Date;
  t.mock.method(Date, "now", () => now() + 60_000);
  // Any command makes the device look at its clock.
  await again.devices(bob.user);
  await erased;
  assert.deepEqual(await again.localHistory(room), []);
});

test("a new identity is an event, and an archive brings back what is not erased", async (t) => {
  const { room, ada, bob } = await pair(t);
  await bob.publish(room, "kept");
  const { seq } = await bob.publish(room, "regretted");
  const [archive, number] = [await bob.exportArchive(), await ada.safetyNumber(bob.user)];
  assert.ok(!Buffer.from(archive).includes("kept"));
  await bob.erase(room, seq);
  const changed = new Promise((resolve) => ada.on("identity_changed", resolve));
  const next = await device(t, bob.user, { label: "next", newIdentity: true });
  assert.equal((await changed).user, bob.user);
  assert.notEqual(await ada.safetyNumber(bob.user), number);
  await assert.rejects(next.importArchive(archive), { code: 20004 });
  await assert.rejects(next.importArchive(archive.subarray(0, -1), bob.recoveryKey), { code: 20004 });
  assert.equal(await next.importArchive(archive, bob.recoveryKey), 1);
  assert.deepEqual(await bodies(next, room), ["kept", "erased"]);
});

test("a crash before or after any write loses and repeats nothing", async (t) => {
  const { room, ada, bob } = await pair(t);
  await ada.close();
  const stored = [];
  for (let point = 0, hasFailed = true; hasFailed; point++) {
    let left = Infinity;
    const wrap = (store) => ({
      ...store,
      async apply(writes) {
        if (left-- === 0) throw new Error("crashed");
        await store.apply(writes);
        if (!stored.includes(point) && writes.some(({ value }) => value?.includes(`"body":"${point}"`))) stored.push(point);
        if (left-- === 0) throw new Error("crashed");
      },
    });
    // Each round needs a commit.
    const [guest] = names("guest");
    await (await device(t, guest)).close();
    await ada.client.memberSet(room, guest);
    const again = await device(t, ada.user, { wrap });
    await again.addMember(room, bob.user);
    await ada.client.memberRemove(room, guest);
    left = point;
    hasFailed = await again.publish(room, point).then(() => false, ({ reason }) => assert.equal(reason, "store_failed") ?? true);
    await again.close();
  }
  assert.ok(stored.length > 6);
  assert.deepEqual([await bodies(bob, room), await bodies(await device(t, ada.user), room)], [stored, stored]);
});

test("a restored store sends again while nobody else is online", async (t) => {
  const { room, ada, bob } = await pair(t);
  await bob.publish(room, "one");
  await Promise.all([ada.close(), bob.close()]);
  const backup = readFileSync(ada.path);
  const later = await device(t, ada.user);
  await later.publish(room, "two");
  await later.close();
  writeFileSync(ada.path, backup);
  const restored = await device(t, ada.user);
  await restored.publish(room, "three");
  assert.deepEqual(await bodies(restored, room), ["one", "missed_keys", "three"]);
  assert.deepEqual(await bodies(await device(t, bob.user), room), ["one", "two", "three"]);
});

test("a device that has missed a commit through retention rejoins", async (t) => {
  const { room, ada, bob } = await pair(t, { retain_bytes: 8000 });
  await bob.publish(room, "first");
  await bob.close();
  for (let count = 0; count < 20; count++) await ada.publish(room, "x".repeat(1000));
  const back = await device(t, bob.user, { resend: false });
  assert.equal((await bodies(back, room)).at(-1), "missed_keys");
  await back.publish(room, "back");
  await ada.publish(room, "welcome");
  for (const reader of [ada, back]) assert.deepEqual((await bodies(reader, room)).slice(-2), ["back", "welcome"]);
});

test("a store serves one user in one program", async (t) => {
  const { ada, bob } = await pair(t);
  await assert.rejects(device(t, ada.user), /is in use/);
  copyFileSync(ada.path, join(folder, `${bob.user}-copy`));
  await assert.rejects(device(t, bob.user, { label: "copy" }), { code: 20011 });
});

test("deleting a user removes their devices", async (t) => {
  const { ada, bob } = await pair(t);
  await connect(t, "demo-server:backend").call("user_delete", { user: bob.user });
  assert.deepEqual(await ada.devices(bob.user), []);
});
