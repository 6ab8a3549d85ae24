// Devices that come and go.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { bodies, device, names, pair } from "./support.js";

test("a user's other device learns of a new one, with its label and its use", async (t) => {
  const { bob } = await pair(t);
  const added = new Promise((resolve) => bob.on("device_added", resolve));
  const phone = await device(t, bob.user, { label: "phone", recoveryKey: bob.recoveryKey, deviceLabel: "Phone" });
  assert.equal((await added).device, phone.device);

  const [, listed] = await bob.devices();
  assert.deepEqual([listed.label, listed.idle, listed.unacknowledged], ["Phone", false, true]);
  assert.ok(BigInt(listed.used) >= BigInt(listed.time));
  await bob.acknowledgeDevice(phone.device);
  assert.equal((await bob.devices())[1].unacknowledged, false);
});

test("a logout empties the store, and the next login needs the recovery key", async (t) => {
  const { room, ada, bob } = await pair(t);
  await bob.publish(room, "private");
  assert.ok(bob.recoveryKeyIsNew);
  await bob.confirmRecoveryKey();
  assert.ok(!bob.recoveryKeyIsNew);

  await bob.logout();
  assert.ok(!readFileSync(bob.path).includes("private"));
  assert.deepEqual(await ada.devices(bob.user), []);
  await assert.rejects(device(t, bob.user), { code: 20001 });

  const again = await device(t, bob.user, { recoveryKey: bob.recoveryKey });
  await ada.publish(room, "welcome");
  assert.equal((await bodies(again, room)).at(-1), "welcome");
});

test("an eleventh device replaces the least recently used if the application allows it", async (t) => {
  const bob = await device(t, ...names("bob"));
  await bob.close();
  for (let number = 1; number < 10; number++) await bob.client.call("device_set", { device: String(number).repeat(32), version: 1, certificate: "AAAA" });

  const options = { label: "next", recoveryKey: bob.recoveryKey };
  await assert.rejects(device(t, bob.user, options), { code: 11022 });
  const next = await device(t, bob.user, { ...options, evictAfterDays: 0 });
  assert.ok((await next.devices()).every((it) => it.device !== bob.device));
});
