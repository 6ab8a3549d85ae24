// The batching, paging and fallbacks of profiles, blocks and receipts, against a scripted edge.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { Profiles, ReadReceipts, type View } from "tigerchat";
import { settle, setUp } from "./fake-edge.js";

const PEOPLE = { features: ["conditions", "people"] };
const PAGE = { epoch: "1", first: "1", head: "1", messages: [{ seq: "1", kind: 1, author: "eve" }] };

async function connected(t: TestContext, session: object = PEOPLE) {
  const edge = setUp(t);
  const socket = await edge.connect(session);
  /** Answers a lookup with up to `most` profiles, and returns the users that it named. */
  async function answer(name = "first", most = 100): Promise<string[]> {
    await settle();
    const { params, reply } = socket.take("users");
    await reply({ users: params.users.slice(0, most).map((user: string) => ({ user, name })) });
    return params.users;
  }
  return { ...edge, socket, answer };
}

function watched<V extends View<unknown>>(view: V): V {
  view.watch(() => {});
  return view;
}

test("views share batches and a cache, and profiles that did not fit are read again", async (t) => {
  const { client, socket, answer } = await connected(t);
  const users = Array.from({ length: 120 }, (_, index) => `u${index}`);
  for (const user of users) watched(new Profiles(client, [user, "u0", ""]));
  assert.deepEqual([await answer("first", 90), await answer()], [users.slice(0, 100), users.slice(90)]);
  assert.equal(watched(new Profiles(client, users)).current.profiles.size, 120);
  await settle();
  assert.deepEqual(socket.commands, []);
});

test("an invalid name fails only its own view", async (t) => {
  const { client, socket, answer } = await connected(t);
  const views = ["\n", "bob"].map((user) => watched(new Profiles(client, [user])));
  await settle();
  await socket.take("users").refuse("malformed");
  await socket.take("users").refuse("malformed");
  await answer();
  assert.deepEqual(views.map(({ current }) => current.status), ["failed", "ready"]);
});

test("a profile is read again after its user's change, also one during a read", async (t) => {
  const { client, socket, answer } = await connected(t);
  void client.userSet({ name: "second" });
  const view = watched(new Profiles(client, ["ada"]));
  await settle();
  await socket.take("user_set").reply();
  await answer("first");
  await answer("second");
  assert.equal(view.current.profiles.get("ada")?.name, "second");
});

test("a watched profile is read again after a minute", async (t) => {
  const { client, advance, answer } = await connected(t, { ...PEOPLE, ping_ms: 1e6 });
  const view = watched(new Profiles(client, ["bob"]));
  await answer("first");
  await advance(60_000);
  await answer("second");
  assert.equal(view.current.profiles.get("bob")?.name, "second");
});

test("a timeline waits for all pages of blocks, and typing omits those users", async (t) => {
  const { client, socket } = await connected(t);
  const timeline = watched(client.timeline("r"));
  await settle();
  const first = socket.take("blocks");
  await socket.take("history").reply(PAGE);
  await first.reply({ users: ["cy"], more: true });
  assert.deepEqual([timeline.current.messages, socket.commands[0].params.after], [[], "cy"]);
  await socket.take("blocks").reply({ users: ["eve"] });
  await socket.take("subscribe").reply({ epoch: "1", next: "2" });
  const typing = watched(client.typing("r"));
  for (const user of ["eve", "bob"]) await socket.push({ signal: { user, body: { typing: true } } });
  assert.deepEqual([timeline.current.messages[0]?.blocked, typing.current.users], [true, ["bob"]]);
});

test("a timeline loads although the blocks do not", async (t) => {
  const { client, socket, advance } = await connected(t);
  const timeline = watched(client.timeline("r"));
  await settle();
  socket.take("blocks");
  await socket.take("history").reply(PAGE);
  await advance(2000);
  assert.equal(timeline.current.messages.length, 1);
});

test("blocks that change during a listing are listed again", async (t) => {
  const { client, socket } = await connected(t);
  watched(client.blockList);
  await settle();
  await socket.frame({ push: { blocks_changed: {} } });
  await socket.take("blocks").reply({ users: [] });
  await socket.take("blocks").reply({ users: ["eve"] });
  assert.deepEqual([...client.blockList.current.users], ["eve"]);
});

test("a timeline reads its reactions again when a shard's copy of the same blocks changes", async (t) => {
  const { client, socket } = await connected(t, { features: [...PEOPLE.features, "accounts"] });
  const timeline = watched(client.timeline("r"));
  const reacted = { ...PAGE.messages[0], reactions: [{ emoji: "x", count: 1 }] };
  await settle();
  await socket.take("blocks").reply({ users: ["eve"] });
  await socket.take("history").reply({ ...PAGE, messages: [reacted] });
  await socket.take("subscribe").reply({ epoch: "1", next: "2" });
  assert.equal(timeline.current.messages[0]?.reactions.length, 1);

  await socket.frame({ push: { blocks_changed: {} } });
  await socket.take("history").reply({ ...PAGE, from: "1", to: "1" });

  assert.deepEqual(timeline.current.messages[0]?.reactions, []);
});

test("receipts keep the higher of a page's and a push's marker", async (t) => {
  const { client, socket } = await connected(t);
  const receipts = watched(new ReadReceipts(client, "r"));
  await settle();
  await socket.take("subscribe").reply({ epoch: "1", next: "13" });
  await socket.push({ live: { seq: "12" } });
  for (const user of ["bob", "cy"]) await socket.push({ marker: { user, seq: "10" } });
  await socket.take("members").reply({ members: [{ user: "ada", read: "1" }, { user: "bob", read: "9" }], more: true });
  await socket.take("members").reply({ members: [{ user: "cy", read: "11" }, { user: "eve", role: "banned" }] });
  assert.deepEqual(Object.fromEntries(receipts.current.markers), { bob: "10", cy: "11" });
});

test("without the feature, its options are refused and the views work", async (t) => {
  const { client, socket } = await connected(t, {});
  const views = [watched(new Profiles(client, ["bob"])), watched(new ReadReceipts(client, "r")), watched(client.blockList)];
  const refused = [client.subscribe("r", { markers: true }), client.edit("r", 1, "x", { mentions: [] }), client.rooms({ hidden: true })];
  await Promise.all(refused.map((call) => assert.rejects(call, { reason: "unsupported" })));
  await socket.take("subscribe").reply({ epoch: "1", next: "1" });
  await socket.push({ live: { seq: "0" } });
  await socket.take("members").reply({ members: [] });
  assert.deepEqual([views.map(({ current }) => current.status), socket.commands], [["ready", "ready", "ready"], []]);
});
