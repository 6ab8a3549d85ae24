import assert from "node:assert/strict";
import { test } from "node:test";
import { isError, memoryStore } from "tigerchat";
import { SERVER_TIME, settle, setUp, watch } from "./fake-edge.js";

const timeOf = (key) => parseInt(key.slice(0, 12), 16);
const bodies = (socket) => socket.commands.map(({ params }) => params.body);
const OLD_KEY = `${(SERVER_TIME - 1e8).toString(16).padStart(12, "0")}${"7".repeat(20)}`;
const stored = (entries, more) => ({ ...memoryStore(), load: async () => entries, ...more });
const oldEntry = (more) => ({ id: "old", key: OLD_KEY, method: "publish", params: { room: "r", body: "old" }, ...more });

test("a key has the server's time, is stored before it is sent, and is kept across a reconnect", async (t) => {
  let finishSwap;
  const { client, connect } = setUp(t, { store: stored([], { swapKey: (_id, _old, key) => new Promise((resolve) => (finishSwap = () => resolve(key))) }) });
  const body = { text: "a" };
  const message = watch(client.publish("r", body));
  body.text = "changed later";
  const socket = await connect();
  assert.deepEqual(socket.commands, []);
  finishSwap();
  await settle();
  const { params } = socket.take("publish");
  assert.deepEqual([timeOf(params.key), params.body], [SERVER_TIME, { text: "a" }]);
  await socket.cut();
  const again = (await connect()).take("publish");
  assert.deepEqual(again.params, params);
  await again.reply({ seq: "1", duplicate: true });
  assert.deepEqual([message.value.seq, client.pending], ["1", []]);
});

test("a temporary refusal holds back its own room only, and a permanent one none", async (t) => {
  const { client, connect, advance } = setUp(t);
  const socket = await connect();
  const [first] = [1, 2].map((body) => watch(client.publish("r", body)));
  await settle();
  await socket.take("publish").refuse("slow_mode", { temporary: true, retry_after_ms: 500 });
  watch(client.publish("other", 3));
  await advance(600);
  assert.deepEqual(bodies(socket), [3, 1]);
  await socket.commands[1].refuse("muted");
  assert.deepEqual(bodies(socket), [3, 1, 2]);
  assert.ok(isError(first.error, "muted"));
});

test("a pipeline is refilled, resent in order, and not overtaken by an edit", async (t) => {
  const { client, connect } = setUp(t, { pipeline: 3 });
  const socket = await connect();
  for (const body of [1, 2, 3, 4]) watch(client.publish("r", body));
  watch(client.edit("r", 1, 5));
  watch(client.publish("r", 6));
  await settle();
  assert.deepEqual(bodies(socket), [1, 2, 3]);
  await socket.take("publish").reply({ seq: "1" });
  assert.deepEqual(bodies(socket), [2, 3, 4]);
  await socket.cut();
  const next = await connect();
  assert.deepEqual(bodies(next), [2, 3, 4]);
  for (const left of [[3, 4], [4], [5]]) {
    await next.take("publish").reply({ seq: "2" });
    assert.deepEqual(bodies(next), left);
  }
});

test("an earlier run's entries go first, except those of another user, which stay stored", async (t) => {
  const removed = [];
  const entries = [oldEntry({ id: "bob's", user: "bob" }), oldEntry({ user: "ada" })];
  const { client, connect } = setUp(t, { store: stored(entries, { remove: async (id) => removed.push(id) }) });
  watch(client.publish("r", "new"));
  const flushed = watch(client.flush().then(() => true));
  const socket = await connect();
  await socket.take("publish").reply({ seq: "1" });
  assert.deepEqual([bodies(socket), removed, flushed], [["new"], ["old"], {}]);
  await socket.take("publish").reply({ seq: "2" });
  assert.equal(flushed.value, true);
});

test("a key that was certainly not committed is replaced, by the one that the store decides", async (t) => {
  const { connect } = setUp(t, { store: stored([oldEntry()], { swapKey: async () => "key of another tab" }) });
  const socket = await connect();
  await socket.take("publish").refuse("key_too_old", { committed: false });
  assert.equal(socket.take("publish").params.key, "key of another tab");
});

for (const [name, first, lastPage, expected] of [
  ["is found", "1", [{ seq: "6", key: OLD_KEY, author: "ada" }], "sent"],
  ["is absent", "1", [{ seq: "6", key: OLD_KEY, author: "bob" }], "resent"],
  ["is absent after older entries", "4", [], "resent"],
  ["may have been removed", "5", [], "failed"],
]) {
  test(`a key that the edge cannot resolve is searched for, and ${name}`, async (t) => {
    const { client, connect } = setUp(t, { store: stored([oldEntry()]) });
    const socket = await connect();
    const changes = [];
    client.on("outbox", (change) => changes.push(change));
    await socket.take("publish").refuse("key_too_old");
    const search = socket.take("history");
    assert.equal(search.params.since_time, `${timeOf(OLD_KEY) - 60_000}000000`);
    await search.reply({ first, head: "6", newer: true, messages: [{ seq: "5", key: "other" }] });
    const rest = socket.take("history");
    assert.equal(rest.params.from, "6");
    await rest.reply({ first, head: "6", newer: false, messages: lastPage });
    if (expected === "resent") return assert.equal(timeOf(socket.take("publish").params.key), SERVER_TIME);
    assert.deepEqual([changes[0].type, socket.commands], [expected, []]);
    assert.equal(changes[0].result?.seq ?? changes[0].error.reason, expected === "sent" ? "6" : "key_too_old");
  });
}

test("if a fresh key is refused too, the server's time is read again", async (t) => {
  const { connect } = setUp(t, { store: stored([oldEntry()]) });
  const socket = await connect();
  for (let count = 0; count < 2; count++) await socket.take("publish").refuse("key_too_old", { committed: false });
  const next = await connect({ server_time: String(SERVER_TIME + 1e7) });
  assert.equal(timeOf(next.take("publish").params.key), SERVER_TIME + 1e7);
});

test("what cannot be queued or sent is refused with its cause, and the rest continues", async (t) => {
  const add = async ({ params }) => assert.notEqual(params.body, "unstorable", "disk full");
  const { client, connect } = setUp(t, { outboxLimit: 3, store: stored([], { add }) });
  const socket = await connect();
  const outcomes = [1n, "unstorable", "x".repeat(200_000), "fine", "too many"].map((body) => watch(client.publish("r", body)));
  await settle();
  assert.deepEqual(outcomes.map(({ error }) => error?.reason), ["invalid_argument", "store_failed", "frame_too_large", undefined, "queue_full"]);
  assert.deepEqual(bodies(socket), ["fine"]);
});

test("closing rejects pending messages, and leaves them in the store", async (t) => {
  const remove = t.mock.fn();
  const { client, connect } = setUp(t, { store: stored([], { remove }) });
  await connect();
  const message = watch(client.publish("r", 1));
  await settle();
  await client.close();
  assert.deepEqual([message.error.reason, remove.mock.callCount()], ["closed", 0]);
});
