// What hides, locks and empties a store.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { clearStore } from "tigerchat-e2ee";
import { sqliteStore } from "tigerchat-e2ee/node";
import { startDev } from "../../../js/test/dev-server.js";
import { bodies, device, pair, until } from "./support.js";

test("another deployment is refused without a change", async (t) => {
  const { room, bob } = await pair(t);
  await bob.publish(room, "precious");
  await bob.close();
  const before = readFileSync(bob.path);

  const other = await startDev();
  t.after(() => other.stop());
  await assert.rejects(device(t, bob.user, { clientOptions: { url: other.url } }), { reason: "store_of_other_deployment" });
  assert.ok(readFileSync(bob.path).equals(before));
});

test("a member who is added again has their history", async (t) => {
  const { room, ada, bob } = await pair(t);
  await ada.close();
  await bob.publish(room, "precious");
  await ada.client.memberRemove(room, bob.user);
  await assert.rejects(bob.sync(room), { reason: "not_member" });
  assert.deepEqual(await bob.localHistory(room), []);

  await ada.client.memberSet(room, bob.user);
  assert.deepEqual(await bodies(bob, room), ["precious"]);
});

test("an unsigned removal locks the store, and the application unlocks or clears it", async (t) => {
  const { room, ada, bob } = await pair(t);
  await ada.close();
  await bob.publish(room, "precious");
  await bob.close();
  await bob.client.call("device_remove", { device: bob.device });
  await assert.rejects(device(t, bob.user).then((removed) => removed.ready()), { reason: "device_removed" });
  await assert.rejects(device(t, bob.user), { reason: "link_required" });

  const next = await device(t, bob.user, { unlock: true });
  await next.ready();
  assert.equal(next.outstanding, false);
  assert.deepEqual(await bodies(next, room), ["precious"]);

  await next.close();
  await clearStore(sqliteStore(bob.path));
  assert.ok(!readFileSync(bob.path).includes("precious"));
});

test("a plain room with the name of an encrypted one is shown once that is forgotten", async (t) => {
  const { room, ada } = await pair(t);
  await assert.rejects(ada.forgetRoom(room), { reason: "room_in_use" });
  await ada.client.roomDelete(room);
  await ada.client.roomCreate(room);
  await ada.client.publish(room, "plain");
  const inbox = ada.inbox();
  await until(t, inbox, ({ rooms }) => rooms[0]?.encrypted);

  await ada.forgetRoom(room);
  assert.equal(ada.isEncrypted(room), false);
  await until(t, inbox, ({ rooms }) => rooms[0]?.last?.body === "plain");
});
