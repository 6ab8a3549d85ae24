import assert from "node:assert/strict";
import { test } from "node:test";
import { settle, setUp } from "./fake-edge.js";

const RECOVERED = { cluster: "c2", recoveries: 1 };

async function following(t) {
  const world = setUp(t);
  const socket = await world.connect();
  const subscribing = world.client.subscribe("r");
  await settle();
  await socket.take("subscribe").reply({ epoch: "1", next: "5", op: "70", shard: 2 });
  await socket.event(5, { chain: "aa" });
  await socket.cut();
  await (await world.open()).take("connect").refuse("cluster_replaced", { cluster: "c2", forks: [{ shard: 1, op: "3" }] });
  const subscription = await subscribing;
  const updates = subscription[Symbol.asyncIterator]();
  return { ...world, subscription, next: async () => (await updates.next()).value };
}

test("a recovery lowers only its shard's floor, also past an edge that does not know it yet", async (t) => {
  const { open, connect } = await following(t);
  await (await open()).take("connect").refuse("cluster_replaced", { cluster: "c1" });
  assert.deepEqual((await connect(RECOVERED)).login.params, { token: "t", cluster: "c2", floors: { 1: "3", 2: "70" } });
});

test("a position gets the new cluster id only after the retraction is taken", async (t) => {
  const { connect, subscription, next } = await following(t);
  const socket = await connect(RECOVERED);
  const first = socket.take("subscribe");
  assert.deepEqual(first.params.since, { seq: "5", epoch: "1", cluster: "c1", chain: "aa" });
  await first.refuse("position_retracted", { seq: "4" });
  const second = socket.take("subscribe");
  assert.deepEqual(second.params.since, { seq: "3", epoch: "1", cluster: "c1" });
  await second.reply({ epoch: "1", next: "4" });
  await socket.event(4);
  for (const expected of [["event", "5", "c1"], ["retracted", "3", "c1"], ["event", "4", "c2"]]) {
    const { type, reason = type } = await next();
    assert.deepEqual([reason, subscription.position.seq, subscription.position.cluster], expected);
  }
});

test("a position that the edge cannot check counts as restored", async (t) => {
  const { connect, next } = await following(t);
  await (await connect(RECOVERED)).take("subscribe").refuse("position_diverged");
  await next();
  assert.deepEqual(await next(), { type: "discontinuity", reason: "restored" });
  await assert.rejects(next(), { reason: "cluster_replaced" });
});
