// Several tabs on one store, and the choice of the default store.
import assert from "node:assert/strict";
import { test } from "node:test";
import { startDev } from "../../../js/test/dev-server.js";
import { profile, publish, SLOW, start, stored, suspend } from "./browser.js";
import { bodies, device, names, server } from "./support.js";

/** A room of ada, who is in Node.js, and of a user with one open tab. */
async function firstTab(t, options) {
  const [room, name, user] = names("room", "ada", "bob");
  const ada = await device(t, name);
  const open = await profile(t, user);
  const first = await open();
  const id = await start(first, options);
  await ada.createRoom(room, { members: [user] });
  return { room, ada, user, open, first, id };
}

test("a tab of another user, tenant or deployment neither follows the leader nor gets its store", async (t) => {
  const other = await startDev();
  t.after(() => other.stop());
  const [user] = names("bob");
  const open = await profile(t, user);
  // This was the default name in release 0.1.2.
  const id = await start(await open(), { store: user });

  assert.equal(await start(await open({ token: "demo:other" }), { store: user }), "store_of_other_user");
  const tenant = await open({ asTenant: 2 });
  assert.equal(await start(tenant, { store: user }), "store_of_other_tenant");
  assert.equal(await start(tenant), "link_required");
  const deployment = await open({ url: other.url });
  assert.equal(await start(deployment, { store: user }), "store_of_other_deployment");
  assert.match(await start(deployment), new RegExp(`^(?!${id})[0-9a-f]{32}$`));

  assert.equal(await start(await open()), id);
  assert.equal(await start(await open({ url: [server.url, server.url] })), id, "another list of edges");
});

test("the tab that sends is asked, and a tab that closes has refused", async (t) => {
  const { room, ada, open, first } = await firstTab(t);
  const undecided = await open();
  await start(undecided, { answer: "never" });
  await undecided.evaluate((room) => window.secure.timeline(room).send("abandoned"), room);
  await undecided.waitForFunction(() => window.asked > 0);
  await undecided.close();
  await first.waitForFunction(() => window.secure.failed[0]?.error.reason === "not_approved");

  const agreeing = await open();
  const refusing = await open();
  await start(agreeing, { answer: true });
  await start(refusing, { answer: false });
  assert.equal(await publish(refusing, room, "refused"), "not_approved");
  assert.equal(await publish(agreeing, room, "approved"), "sent");
  assert.deepEqual(await bodies(ada, room), ["approved"]);
});

test("while a tab waits for a link, another shows the code too or uses its own recovery key", SLOW, async (t) => {
  const phone = await device(t, ...names("bob"));
  const open = await profile(t, phone.user);
  const waiting = [await open(), await open()];
  const started = waiting.map((page) => start(page, { links: true }));
  const codes = await Promise.all(waiting.map(async (page) => (await page.waitForFunction(() => window.code)).jsonValue()));
  assert.equal(codes[0], codes[1]);

  const last = await open();
  assert.equal(await start(last, { recoveryKey: "mistyped" }), "recovery_key_invalid");
  const id = await start(last, { recoveryKey: phone.recoveryKey });
  assert.deepEqual(await Promise.all(started), [id, id]);
  assert.equal((await phone.devices()).at(-1).device, id);
});

test("a suspended leader is replaced, and follows when it resumes", SLOW, async (t) => {
  const { room, ada, open, first } = await firstTab(t);
  const second = await open();
  await start(second);
  await publish(first, room, "before");

  const resume = await suspend(first);
  await ada.publish(room, "meanwhile");
  assert.equal(await publish(second, room, "during"), "sent");
  await resume();
  assert.equal(await publish(first, room, "after"), "sent");
  await second.close();
  assert.equal(await publish(first, room, "alone"), "sent");

  const all = ["before", "meanwhile", "during", "after", "alone"];
  assert.deepEqual(await bodies(ada, room), all);
  assert.deepEqual(await stored(first, room), all);
});

test("a store refuses the writes of an earlier claim", async (t) => {
  const page = await (await profile(t, "nobody"))();
  const records = await page.evaluate(async () => {
    const stores = { earlier: window.e2ee.indexedDbStore("shared"), later: window.e2ee.indexedDbStore("shared") };
    await stores.earlier.fencing.claim();
    await stores.later.fencing.claim();
    await Promise.allSettled(Object.entries(stores).map(([key, store]) => store.apply([{ type: "put", key, value: "1" }])));
    await stores.later.fencing.disconnectOthers();
    return stores.earlier.records();
  });
  assert.deepEqual(records, { later: "1" });
});

test("the default store opens offline, a connected tab takes over, and the application can clear it", SLOW, async (t) => {
  const { room, ada, user, open, first, id } = await firstTab(t);
  await publish(first, room, "old");
  await first.close();

  const offline = await open({ user, tenant: 1, isOffline: true });
  assert.equal(await start(offline), id);
  assert.deepEqual(await stored(offline, room), ["old"]);
  const sent = publish(offline, room, "queued");
  const online = await open();
  await start(online);
  assert.equal(await sent, "sent");
  assert.deepEqual(await bodies(ada, room), ["old", "queued"]);

  for (const page of [offline, online]) await page.evaluate(() => window.secure.close());
  await online.evaluate(async () => window.e2ee.clearStore(await window.e2ee.defaultStore(window.client)));
  assert.equal(await start(online), "link_required");
});

test("a tab that takes over an emptied store starts no new device", async (t) => {
  const { room, ada, user, open, first, id } = await firstTab(t, { store: "shared" });
  const second = await open();
  await start(second, { store: "shared", newIdentity: true });

  // The leader closes between a logout's last write and its event.
  await first.evaluate(() => window.e2ee.indexedDbStore("shared").apply([{ type: "delete", prefix: "" }]));
  await first.close();
  assert.equal(await publish(second, room, "late"), "device_removed");
  assert.deepEqual((await ada.devices(user)).map((it) => it.device), [id]);
});
