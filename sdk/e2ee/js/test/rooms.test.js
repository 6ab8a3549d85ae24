// Messages, members and views.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { memoryStore } from "tigerchat";
import { bodies, connect, device, names, pair, server, until } from "./support.js";

test("a member who is offline reads from their addition to their removal", async (t) => {
  const { room, ada } = await pair(t);
  const [name] = names("cy");
  await (await device(t, name)).close();
  await ada.publish(room, "before");
  await ada.addMember(room, name);
  const { seq } = await ada.publish(room, "typo");
  await ada.edit(room, seq, "edited");
  await ada.publish(room, "reply", { parent: seq });
  await ada.removeMember(room, name);
  await ada.publish(room, "without");
  await ada.client.memberSet(room, name);
  await ada.publish(room, "again");
  const cy = await device(t, name);
  assert.deepEqual(await bodies(cy, room), ["before_join", "edited", "reply", "missed_keys", "again"]);

  await ada.removeMember(room, name);
  await assert.rejects(cy.sync(room), { reason: "not_member" });
  assert.deepEqual(await cy.localHistory(room), []);
});

test("erasure and retention reach the store's file, and a deletion hides texts", async (t) => {
  const { room, ada, bob } = await pair(t);
  const has = (text) => [ada, bob].map(({ path }) => readFileSync(path).includes(text));
  const sync = () => Promise.allSettled([ada.sync(room), bob.sync(room)]);
  const { seq } = await ada.publish(room, "regretted once");
  await ada.edit(room, seq, "regretted twice");
  await ada.publish(room, "expiring");
  await sync();
  assert.deepEqual(has("regretted"), [true, true]);
  await ada.erase(room, seq);
  await sync();
  assert.deepEqual([...has("regretted"), ...has("expiring")], [false, false, true, true]);

  await ada.client.roomUpdate(room, { retain_until_read: true });
  for (const { client } of [ada, bob]) await client.read(room);
  await ada.publish(room, "deleted soon");
  await sync();
  assert.deepEqual([...has("expiring"), ...has("deleted soon")], [false, false, true, true]);

  await ada.client.roomDelete(room);
  await ada.createRoom(room, { members: [bob.user] });
  await ada.publish(room, "new room");
  assert.deepEqual(await bodies(bob, room), ["new room"]);
  assert.deepEqual((await bob.localHistory(room)).map(({ body }) => body), ['"new room"']);
  assert.deepEqual(has("deleted soon"), [true, true]);
});

test("plain text and copies are never shown, and block nothing", async (t) => {
  const { room, ada, bob } = await pair(t);
  const { seq } = await ada.publish(room, "original");
  const [{ body }] = (await ada.client.history(room, { from: seq })).messages;
  await assert.rejects(bob.client.publish(room, "plain"), { code: 13020 });
  for (const forged of [body, "plain", { ...body, mls: "////" }]) await bob.client.call("publish", { room, body: forged, basis: body.basis });
  const ignored = new Promise((resolve) => ada.on("ignored", resolve));
  await bob.client.call("handshake", { room, basis: body.basis, data: "AgAA", fence: true });
  assert.equal((await ignored).author, bob.user);
  await bob.publish(room, "after");
  assert.deepEqual(await bodies(ada, room), ["original", "invalid", "invalid", "invalid", "after"]);
});

test("the largest body is sent, and bad input gets a numbered error", async (t) => {
  const { room, ada, bob } = await pair(t);
  const [largest, plain] = ["x".repeat(11_262), ...names("plain")];
  await ada.client.roomCreate(plain);
  await assert.rejects(ada.publish(room, `${largest}x`), { code: 20007 });
  await assert.rejects(ada.publish(room, "x", { parent: "first" }), { code: 20016 });
  await assert.rejects(ada.publish(room, "x", { parent: 999 }), { reason: "parent_unknown" });
  await assert.rejects(ada.publish(plain, "x"), { reason: "not_encrypted" });
  await assert.rejects(ada.publish("absent", "x"), { reason: "room_unknown" });
  await ada.publish(room, largest);
  assert.deepEqual(await bodies(bob, room), [largest]);
});

test("a subscription, a timeline and an inbox show the text", async (t) => {
  const { room, ada, bob } = await pair(t);
  const [timeline, inbox, subscription] = [ada.timeline(room), bob.inbox(), await bob.subscribe(room)];
  await until(t, timeline, ({ status }) => status === "ready");
  const id = await timeline.send({ text: "hello" });
  assert.equal(timeline.current.messages[0].status, "pending");
  await until(t, inbox, ({ rooms, unread }) => unread === 1 && rooms[0].last?.body.text === "hello");
  for await (const { event } of subscription) {
    if (!event) continue;
    assert.deepEqual(event.body, { text: "hello" });
    await ada.edit(room, event.seq, "changed");
    break;
  }
  const { messages } = await until(t, timeline, ({ messages }) => messages[0].edited);
  assert.deepEqual(messages.map((message) => [message.id, message.text]), [[id, "changed"]]);
  await ada.erase(room, messages[0].seq);
  await until(t, timeline, ({ messages }) => messages[0].erased && messages[0].text === "");
});

test("a refused message stays in the timeline until it is sent again", async (t) => {
  const { room, ada, bob } = await pair(t);
  const timeline = bob.timeline(room);
  const failed = until(t, timeline, ({ messages }) => messages[0]?.error?.reason === "muted");
  await ada.client.memberSet(room, bob.user, { muted: true });
  const id = await timeline.send("later");
  await failed;
  await ada.client.memberSet(room, bob.user, { muted: false });
  await timeline.retry(id);
  await until(t, timeline, ({ messages }) => messages.length === 1 && messages[0].status === "sent");
  assert.deepEqual(await bodies(ada, room), ["later"]);
});

test("a refused message and edit survive a restart, and the client's store gets only ciphertext", async (t) => {
  const { room, ada, bob: first } = await pair(t);
  const { seq } = await first.publish(room, "secret original");
  await ada.client.memberSet(room, first.user, { muted: true });
  await first.timeline(room).send("secret message");
  await assert.rejects(first.edit(room, seq, "secret edit"), { reason: "muted" });
  await first.close();

  let stored = "";
  const store = { ...memoryStore(), clientRecords: { load: async () => ({}), put: async (_key, json) => (stored += json) } };
  const bob = await device(t, first.user, { clientOptions: { user: first.user, store } });
  const timeline = bob.timeline(room);
  const { messages: [original, failed] } = await until(t, timeline, ({ messages }) => messages.length === 2);
  assert.deepEqual([original.text, original.changes[0].status, failed.text, failed.status], ["secret original", "failed", "secret message", "failed"]);

  await ada.client.memberSet(room, bob.user, { muted: false });
  await Promise.all([timeline.cancel(failed.id), timeline.retry(original.changes[0].id)]);
  assert.deepEqual(timeline.current.messages.map(({ text }) => text), ["secret edit"]);
  await until(t, timeline, ({ messages }) => messages[0].edited && !messages[0].changes);
  await bob.client.close();
  assert.deepEqual([stored.includes('"mls"'), stored.includes("secret"), readFileSync(bob.path).includes("secret message")], [true, false, false]);
});

test("a reader whom the backend adds gets nothing until they are approved", async (t) => {
  const [room, name, spy] = names("room", "ada", "spy");
  const asked = [];
  const [ada, reader] = await Promise.all([device(t, name, { approve: (_, readers) => asked.push(readers[0].user) > 1 }), device(t, spy)]);
  await ada.createRoom(room);
  await connect(t, "demo-server:backend").memberSet(room, spy);
  await assert.rejects(ada.publish(room, "held"), { reason: "not_approved" });
  await ada.publish(room, "one");
  await ada.publish(room, "two");
  assert.deepEqual([asked, await bodies(reader, room)], [[spy, spy], ["one", "two"]]);
});

test("a cancelled message asks for approval again, and one that fails after a restart is reported", async (t) => {
  const [room, name, other] = names("room", "ada", "bob");
  let onAsked;
  const asked = () => new Promise((resolve) => (onAsked = resolve));
  const [ada] = await Promise.all([device(t, name, { approve: () => new Promise(onAsked) }), device(t, other)]);
  await ada.createRoom(room, { members: [other] });
  const timeline = ada.timeline(room);
  const [, id] = await Promise.all([asked(), timeline.send("cancelled")]);
  assert.ok(await timeline.cancel(id));
  await Promise.all([asked(), void ada.publish(room, "refused").catch(() => {})]);
  await ada.close();
  await connect(t, "demo-server:backend").memberSet(room, name, { muted: true });
  const [again, failures] = [await device(t, name), []];
  again.on("failed", ({ body, error }) => failures.push([body, error.code]));
  await again.flush();
  assert.deepEqual(failures, [["refused", 13012]]);
});

test("the terminal client says that it cannot read the room", async (t) => {
  const { room, ada } = await pair(t);
  const env = { TIGERCHAT_TOKEN: `demo:${ada.user}` };
  const { status, stderr } = spawnSync(process.env.TIGERCHAT, ["chat", "--edge", server.url, room], { env, input: "hello\n", encoding: "utf8", timeout: 60_000 });
  assert.match(stderr, /end-to-end encrypted, and this program cannot read it/);
  assert.equal(status, 1);
});

test("refused messages are listed, retried and cancelled without a timeline", async (t) => {
  const { room, ada, bob } = await pair(t);
  const counts = [];
  bob.on("failed_changed", () => counts.push(bob.failed.length));
  await ada.client.memberSet(room, bob.user, { muted: true });
  for (const body of ["kept", "dropped"]) await bob.timeline(room).send(body);
  await bob.flush();
  assert.deepEqual(bob.failed.map(({ entry, error }) => [entry.params.body, error.reason]), [["kept", "muted"], ["dropped", "muted"]]);

  const [kept, dropped] = bob.failed.map(({ entry }) => entry.id);
  await ada.client.memberSet(room, bob.user, { muted: false });
  await Promise.all([bob.retry(kept), bob.retry(kept), bob.cancel(dropped)]);
  await bob.flush();
  assert.deepEqual([await bodies(ada, room), counts], [["kept"], [1, 2, 1, 0]]);
});
