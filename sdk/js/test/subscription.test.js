import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { isError } from "tigerchat";
import { settle, setUp, watch } from "./fake-edge.js";

const { chain } = JSON.parse(readFileSync(new URL("../../conformance/vectors.json", import.meta.url), "utf8"));

async function subscribed(t, { room = "r", epoch = "1", clientOptions, ...options } = {}) {
  const edge = setUp(t, clientOptions);
  const socket = await edge.connect({}, clientOptions?.tenant);
  const subscribing = edge.client.subscribe(room, options);
  await socket.take("subscribe").reply({ epoch, next: "1" });
  return { ...edge, socket, subscription: await subscribing };
}

/** Consumes a subscription, and notes each update in a short form. */
function consume(subscription) {
  const seen = [];
  const loop = async () => {
    for await (const update of subscription) seen.push(update.event ? Number(update.event.seq) : (update.reason ?? update.users ?? update.count ?? update.type));
  };
  return { seen, end: watch(loop()) };
}

test("duplicates are dropped, and a gap or a cut resumes from the last entry", async (t) => {
  const { socket, subscription, connect } = await subscribed(t);
  const { seen } = consume(subscription);
  for (const seq of [1, 2, 2, 4, 5]) await socket.event(seq);
  await socket.take("unsubscribe").reply();
  const again = socket.take("subscribe");
  assert.deepEqual(again.params.since, { seq: "2", epoch: "1" });
  await again.reply({ epoch: "1", next: "3" });
  await socket.event(3);
  await socket.cut();
  assert.deepEqual((await connect()).take("subscribe").params.since, { seq: "3", epoch: "1" });
  assert.deepEqual([seen, subscription.position.seq], [[1, 2, 3], "3"]);
});

test("a slow consumer pauses the subscription, and misses nothing", async (t) => {
  const { socket, subscription } = await subscribed(t);
  for (let seq = 1; seq <= 3000; seq++) socket.event(seq);
  await socket.take("unsubscribe").reply();
  assert.deepEqual(socket.commands, []);
  const { seen } = consume(subscription);
  await settle();
  assert.deepEqual(seen, Array.from({ length: 1024 }, (_, index) => index + 1));
  assert.equal(socket.take("subscribe").params.since.seq, "1024");
});

test("retention is reported, and the subscription continues", async (t) => {
  const { socket, subscription } = await subscribed(t);
  const { seen } = consume(subscription);
  await socket.push({ resync: { code: 14001, name: "position_gone", first: "10" } });
  await socket.take("subscribe").refuse("position_gone", { seq: "20" });
  const again = socket.take("subscribe");
  await again.reply({ epoch: "1", next: "20" });
  await socket.event(20);
  assert.deepEqual([again.params.since.seq, seen], ["19", ["retention", "retention", 20]]);
});

for (const [name, act, expected, error] of [
  ["a deletion", ({ socket }) => socket.push({ resync: { code: 14009, name: "room_deleted" } }), ["deleted"], "room_deleted"],
  ["a removal", ({ socket }) => socket.push({ resync: { code: 13009, name: "not_member" } }), [], "not_member"],
  ["a recreated room", async (edge) => (await edge.socket.cut().then(edge.connect)).take("subscribe").refuse("epoch_mismatch"), ["deleted"], "epoch_mismatch"],
  ["a restored cluster", (edge) => edge.socket.cut().then(() => edge.connect({ cluster: "c2" })), ["restored"], "cluster_replaced"],
]) {
  test(`${name} ends the loop with its error, after what was received`, async (t) => {
    const edge = await subscribed(t);
    await edge.socket.event(1);
    await act(edge);
    const { seen, end } = consume(edge.subscription);
    await settle();
    assert.deepEqual(seen, [1, ...expected]);
    assert.ok(isError(end.error, error));
  });
}

test("the next subscription waits until the edge has ended the last", async (t) => {
  const { client, socket, subscription } = await subscribed(t);
  subscription.close();
  const next = watch(client.subscribe("r"));
  await socket.event(1);
  await socket.take("unsubscribe").reply();
  await socket.take("subscribe").reply({ epoch: "1", next: "8" });
  const { seen } = consume(next.value);
  await socket.event(8);
  assert.deepEqual(seen, [8]);
});

test("a thread has gaps", async (t) => {
  const { socket, subscription } = await subscribed(t, { thread: 1 });
  const { seen } = consume(subscription);
  for (const seq of [3, 9]) await socket.event(seq);
  assert.deepEqual([seen, socket.commands], [[3, 9], []]);
});

test("presence is kept from pages, pushes and counts", async (t) => {
  const { socket, subscription } = await subscribed(t, { presence: "counts" });
  const { seen } = consume(subscription);
  await socket.push({ live: { seq: "0" } });
  await socket.take("presence").reply({ users: ["ada", "bob"], more: true });
  await socket.push({ presence: { user: "bob", present: false } });
  const rest = socket.take("presence");
  await rest.reply({ users: ["cy"], more: false });
  await socket.push({ presence: { user: "bob", present: true } });
  await socket.push({ presence_count: { users: 5000, counts_only: true } });
  await socket.push({ presence_count: { users: 1, counts_only: false } });
  await socket.take("presence").reply({ users: ["ada"], more: false });
  assert.deepEqual([rest.params.after, seen], ["bob", ["live", ["ada", "cy"], ["ada", "bob", "cy"], 5000, ["ada"]]]);
});

async function verify(t, frames, clientOptions = { verify: { tenant: chain.tenant } }) {
  const { epoch } = JSON.parse(frames[0]).push.event;
  const { socket, subscription } = await subscribed(t, { room: chain.room, epoch, clientOptions });
  for (const frame of frames) await socket.frame(frame);
  let verified = 0;
  for await (const { event } of subscription) {
    assert.equal(event.verified, true);
    if (++verified === frames.length) break;
  }
  return verified;
}

test("the shared chain vectors verify", async (t) => {
  assert.equal(await verify(t, chain.frames), chain.frames.length);
});

test("with `verify: true`, the default tenant's chain does not verify for a client of another tenant", async (t) => {
  await assert.rejects(verify(t, chain.frames, { tenant: 7, verify: true }), { reason: "chain_mismatch" });
});

for (const [from, to] of [["Hello", "Hellp"], ["1e2", "100"], ['"author":"', '"author":"x'], ['"content":"', '"content":"00']]) {
  test(`a chain with ${to} in place of ${from} does not verify`, async (t) => {
    await assert.rejects(verify(t, chain.frames.map((frame) => frame.replace(from, to))), { reason: "chain_mismatch" });
  });
}

test("a stored position keeps the summary that is due", async (t) => {
  const { client, connect } = setUp(t);
  const socket = await connect();
  const subscribing = client.subscribe("r", { reactions: "counts", since: { seq: "5", epoch: "1", uncounted: 2 } });
  const command = socket.take("subscribe");
  assert.deepEqual(command.params, { room: "r", since: { seq: "5", epoch: "1" }, presence: "none", reactions: "counts", counted: "3" });
  await command.reply({ epoch: "1", next: "6", counted: "3" });

  const subscription = await subscribing;
  consume(subscription);
  await socket.event(8);
  assert.equal(subscription.position.uncounted, 5);
  await socket.push({ summary: { seq: "9", counted: "9", messages: [] } });
  assert.deepEqual(subscription.position, { seq: "9", epoch: "1", cluster: "c1", chain: undefined });
});
