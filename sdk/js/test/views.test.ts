// The cases of the views that random operations on a real cluster do not reach or check.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { settle, setUp } from "./fake-edge.js";

const page = (head: number, seqs: number[], more?: object) => ({
  epoch: "1", first: "1", head: String(head), older: false, newer: false,
  messages: seqs.map((seq) => ({ seq: String(seq), epoch: "1", kind: 1, author: "bob", body: `m${seq}` })), ...more,
});

async function opened(t: TestContext, session?: object) {
  const edge = setUp(t);
  const socket = await edge.connect(session);
  const timeline = edge.client.timeline("r");
  const stop = timeline.watch(() => {});
  await settle();
  await socket.take("history").reply(page(9, [8, 9], { older: true }));
  await socket.take("subscribe").reply({ epoch: "1", next: "10" });
  return { ...edge, socket, timeline, stop, texts: () => timeline.current.messages.map(({ text }) => text) };
}

test("a message keeps its id and its place from the outbox to the room", async (t) => {
  const { socket, timeline } = await opened(t);
  const id = await timeline.send("hi");
  const rest = () => timeline.current.messages.slice(2).map((message) => [message.id, message.status]);
  assert.deepEqual(rest(), [[id, "pending"]]);
  const command = socket.take("publish");
  await command.reply({ seq: "10", epoch: "1" });
  assert.deepEqual(rest(), [[id, "sent"]]);
  await socket.event(10, { author: "ada", key: command.params.key });
  assert.deepEqual(rest(), [[id, "sent"]]);
});

test("a failed message stays until it is retried or cancelled", async (t) => {
  const { socket, timeline, texts } = await opened(t);
  const id = await timeline.send("hi");
  await socket.take("publish").refuse("forbidden");
  await timeline.retry(id);
  await socket.take("publish").refuse("forbidden");
  const failed = timeline.current.messages[2]!;
  assert.deepEqual([failed.text, failed.status, await timeline.cancel(failed.id), texts()], ["hi", "failed", true, ["m8", "m9"]]);
});

test("paging skips empty pages, and a reaction that a page includes is not counted again", async (t) => {
  const { socket, timeline } = await opened(t);
  void timeline.loadOlder();
  await settle();
  await socket.take("history").reply(page(9, [], { older: true, from: "3" }));
  await socket.event(10, { kind: 4, parent: "2", body: { emoji: "x" } });
  await socket.take("history").reply(page(10, [], { messages: [{ seq: "2", reactions: [{ emoji: "x", count: 1 }] }] }));
  assert.equal(timeline.current.messages[0]?.reactions[0]?.count, 1);
});

for (const [name, seq] of [["position_gone", "20"], ["position_retracted", "9"]]) {
  test(`a timeline loads again after ${name}`, async (t) => {
    const { socket, connect, advance, texts } = await opened(t);
    await socket.cut();
    const next = await connect();
    await next.take("history").reply(page(9, [9]));
    await next.take("subscribe").refuse(name, { seq });
    next.take("subscribe");
    await advance(250);
    await next.take("history").reply(page(20, [20]));
    assert.deepEqual(texts(), ["m20"]);
  });
}

test("messages that expired while offline are dropped", async (t) => {
  const { socket, connect, texts } = await opened(t);
  await socket.cut();
  const next = await connect();
  await next.take("history").reply(page(9, [9], { first: "9" }));
  assert.deepEqual(texts(), ["m9"]);
});

test("removing the last listener unsubscribes", async (t) => {
  const { socket, stop } = await opened(t);
  stop();
  assert.equal(socket.commands[0].method, "unsubscribe");
});

test("after a long gap, no view of the room replays it", async (t) => {
  const { client, socket, connect, texts } = await opened(t);
  client.typing("r").watch(() => {});
  await socket.cut();
  const next = await connect();
  const subscribe = next.commands.splice(next.commands.findIndex(({ method }: { method: string }) => method === "subscribe"), 1)[0];
  await subscribe.reply({ epoch: "1", next: "9001" });
  await next.take("history").reply(page(9000, [9000]));
  await next.take("history").reply(page(9000, [8999, 9000], { older: true }));
  assert.deepEqual([subscribe.params.since, next.commands, texts()], [undefined, [], ["m8999", "m9000"]]);
});

test("a hidden page puts its timelines in the background, but not a raw subscription", async (t) => {
  const document = Object.assign(new EventTarget(), { hidden: false });
  Object.assign(globalThis, { document, addEventListener: () => {} });
  t.after(() => Object.assign(globalThis, { document: undefined, addEventListener: undefined }));
  const { client, socket } = await opened(t, { features: ["attention"] });

  document.hidden = true;
  document.dispatchEvent(new Event("visibilitychange"));
  const hidden = socket.take("attention");
  await hidden.reply();
  await client.subscribe("r");
  assert.deepEqual([hidden.params.background, socket.take("attention").params.background], [true, false]);
});

test("a change shows from its call until its entry, and a refused change is undone", async (t) => {
  const { client, socket, timeline, texts } = await opened(t);
  const refused = assert.rejects(client.edit("r", 8, "refused"));
  void client.edit("r", 9, "edited");
  await settle();
  assert.deepEqual(texts(), ["refused", "edited"]);

  await socket.take("edit").refuse("forbidden");
  await refused;
  await socket.take("edit").reply({ seq: "10", epoch: "1" });
  assert.deepEqual(texts(), ["m8", "edited"]);
  await socket.event(10, { kind: 3, parent: "9", body: "edited" });
  assert.deepEqual(timeline.current.messages.map(({ changes }) => changes?.[0]?.status), ["failed", undefined]);
});

test("on an earlier server, reading a thread leaves the room unread", async (t) => {
  const { client, socket } = await opened(t);
  const thread = client.timeline("r", { thread: 8 });
  thread.watch(() => {});
  await settle();
  await socket.take("history").reply(page(9, [9]));
  await thread.markRead();
  assert.deepEqual(socket.commands, []);
});

test("typing expires", async (t) => {
  const { client, socket, advance } = await opened(t);
  const typing = client.typing("r");
  typing.watch(() => {});
  for (const user of ["ada", "bob"]) await socket.push({ signal: { user, body: { typing: true } } });
  assert.deepEqual(typing.current.users, ["bob"]);
  await advance(5000);
  assert.deepEqual(typing.current.users, []);
});

test("an inbox keeps the rooms of a shard that does not answer, and asks again", async (t) => {
  const { client, connect, advance } = setUp(t);
  const socket = await connect();
  const inbox = client.inbox();
  inbox.watch(() => {});
  await socket.take("rooms").reply({ rooms: [{ room: "r", time: "1", unread: 1 }], unread: 1 });
  await socket.cut();
  const next = await connect();
  await next.take("rooms").reply({ rooms: [], unread: 0, partial: true });
  assert.deepEqual([inbox.current.rooms.length, inbox.current.unread], [1, 1]);
  await advance(500);
  await next.take("rooms").reply({ rooms: [], unread: 0 });
  assert.deepEqual(inbox.current.rooms, []);
});

test("an inbox lists again if its pages have different totals", async (t) => {
  const { client, connect, advance } = setUp(t);
  const socket = await connect();
  const inbox = client.inbox();
  inbox.watch(() => {});
  const other = { room: "b", time: "1", unread: 1 };
  await socket.take("rooms").reply({ rooms: [{ room: "a", time: "2", unread: 1 }], unread: 2, more: true, before: "2" });
  await socket.take("rooms").reply({ rooms: [other], unread: 1 });
  await advance(1000);
  await socket.take("rooms").reply({ rooms: [{ room: "a", time: "2", unread: 0 }, other], unread: 1 });
  assert.deepEqual(inbox.current.rooms.map((room) => room.unread), [0, 1]);
});

const listing = (names: string[], more?: object) => ({
  rooms: names.map((room) => ({ room, time: "1", last: { author: room, body: "text" }, ...more })), more: true,
});

async function openedInbox(t: TestContext, session?: object, hidden?: boolean) {
  const edge = setUp(t);
  const socket = await edge.connect(session);
  const inbox = edge.client.inbox({ pageSize: 1, hidden });
  const stop = inbox.watch(() => {});
  await socket.take("rooms").reply(listing(["eve"], { hidden }));
  return { ...edge, socket, inbox, stop };
}

test("a hidden room has no last message", async (t) => {
  const { socket, inbox } = await openedInbox(t, { features: ["people"] }, true);
  await socket.take("blocks").reply({ users: [] });
  assert.equal(inbox.current.rooms[0]?.last, null);
});

test("a last message is marked from the start, and until its author is unblocked", async (t) => {
  const { socket, inbox } = await openedInbox(t, { features: ["people"] });
  assert.equal(inbox.current.status, "loading");
  for (const users of [["eve"], []]) {
    await socket.take("blocks").reply({ users });
    assert.equal(inbox.current.rooms[0]?.last?.blocked, users.length > 0 || undefined);
    await socket.push({ room: undefined, blocks_changed: {} });
  }
});

test("loadMore resolves with its page, and not with a listing that began before", async (t) => {
  const { socket, inbox, advance } = await openedInbox(t);
  await socket.push({ room_changed: {} });
  await advance(500);
  const length = inbox.loadMore().then(() => inbox.current.rooms.length);
  await socket.take("rooms").reply(listing(["eve"]));
  await advance(500);
  await socket.take("rooms").reply(listing(["eve", "bob"]));
  assert.equal(await length, 2);
});

test("loadMore fails with its listing", async (t) => {
  const { socket, inbox, advance } = await openedInbox(t);
  const failure = assert.rejects(inbox.loadMore(), { reason: "forbidden" });
  await advance(500);
  await socket.take("rooms").refuse("forbidden");
  await failure;
});

test("loadMore does not wait for a view that has stopped", async (t) => {
  const { inbox, stop } = await openedInbox(t);
  const load = inbox.loadMore();
  stop();
  await Promise.all([load, inbox.loadMore()]);
  assert.equal(inbox.current.rooms.length, 1);
});
