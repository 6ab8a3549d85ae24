// A start without a connection.
import assert from "node:assert/strict";
import { test } from "node:test";
import { memoryStore } from "tigerchat";
import { bodies, connect, device, names, pair, until } from "./support.js";

/** A client cannot connect while its token callback fails. */
const token = () => Promise.reject(new Error("offline"));
const textsOf = ({ messages }) => messages.map(({ text }) => text);

test("a timeline shows the store's texts and queues messages, and continues when the client connects", async (t) => {
  const { room, ada, bob: before } = await pair(t);
  const { seq } = await ada.publish(room, "typo");
  await ada.edit(room, seq, "edited");
  await before.publish(room, "reply", { parent: seq });
  await before.close();
  await ada.publish(room, "missed");

  const bob = await device(t, before.user, { clientOptions: { token } });
  const timeline = bob.timeline(room);
  assert.deepEqual(textsOf(await until(t, timeline, ({ cached }) => cached)), ["edited", "reply"]);
  assert.deepEqual(textsOf(await until(t, bob.timeline(room, { thread: seq }), ({ cached }) => cached)), ["reply"]);
  await timeline.send("queued");
  assert.deepEqual(textsOf(timeline.current), ["edited", "reply", "queued"]);

  bob.client.setToken(`demo:${bob.user}`);
  const live = await until(t, timeline, ({ cached, messages }) => !cached && messages[3]?.status === "sent");
  assert.deepEqual(textsOf(live), ["edited", "reply", "missed", "queued"]);
  assert.deepEqual(await bodies(ada, room), textsOf(live));
});

test("the client's copies of the inbox and of a timeline are decrypted, also if they are ahead of the device", async (t) => {
  const { room, ada, bob: first } = await pair(t);
  const { user } = first;
  const { room: direct } = await ada.openDirect([user]);
  await ada.publish(room, "read");
  await ada.publish(direct, "preview");
  await Promise.all([first.sync(room), first.sync(direct)]);
  await first.close();
  await ada.publish(room, "ahead");

  const records = new Map();
  const put = async (key, json) => (json === undefined ? records.delete(key) : records.set(key, json));
  const store = { ...memoryStore(), clientRecords: { load: async () => Object.fromEntries(records), put } };
  const client = connect(t, `demo:${user}`, { user, store });
  await until(t, client.inbox(), ({ rooms }) => rooms.some((it) => it.room === direct && it.last));
  await until(t, client.timeline(room), ({ messages }) => messages.length === 2);
  await client.close();

  const bob = await device(t, user, { clientOptions: { token, user, store } });
  await until(t, bob.inbox(), ({ rooms }) => rooms.some(({ last }) => last?.body === "preview"));
  assert.deepEqual(textsOf(await until(t, bob.timeline(room), ({ cached }) => cached)), ["read"]);
});

test("a new store needs a connection", async (t) => {
  await assert.rejects(device(t, ...names("new"), { clientOptions: { token, deadlineMs: 100 } }), { reason: "timeout" });
});
