// Several subscriptions to one room.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { SubscribeOptions } from "tigerchat";
import { settle, setUp } from "./fake-edge.js";

async function connected(t: TestContext) {
  const edge = setUp(t);
  const follow = (options?: SubscribeOptions): unknown[] => {
    const seen: unknown[] = [];
    const loop = async (): Promise<void> => {
      for await (const update of await edge.client.subscribe("r", options)) if (update.type !== "live") seen.push(update.type === "event" ? Number(update.event.seq) : update.type);
    };
    loop().catch((error) => seen.push(error.reason ?? error.name));
    return seen;
  };
  const socket = await edge.connect();
  const accept = (next: number) => socket.take("subscribe").reply({ epoch: "1", next: String(next) });
  return { ...edge, socket, follow, accept };
}

test("a thread joins its room's stream without a command", async (t) => {
  const { socket, follow, accept } = await connected(t);
  const all = follow();
  await accept(5);
  const thread = follow({ thread: 2 });
  await socket.event(5);
  await socket.event(6, { parent: "2" });
  await socket.event(7, { kind: 2, body: { erased: "6" } });
  assert.deepEqual([all, thread, socket.commands], [[5, 6, 7], [6, 7], []]);
});

test("an earlier start replays only for the subscription that asked", async (t) => {
  const { socket, follow, accept } = await connected(t);
  const [first, second] = [follow(), follow({ last: 2 })];
  await socket.take("subscribe").reply({ epoch: "1", next: "5" });
  await socket.take("unsubscribe").reply();
  await accept(3);
  for (const seq of [3, 4, 5]) await socket.event(seq);
  assert.deepEqual([first, second], [[5], [3, 4, 5]]);
});

test("a refused position ends only its own subscription", async (t) => {
  const { socket, follow, accept } = await connected(t);
  const good = follow();
  await accept(5);
  const bad = follow({ since: { seq: 99 } });
  await socket.take("unsubscribe").reply();
  await socket.take("subscribe").refuse("position_ahead");
  await accept(5);
  await socket.event(5);
  assert.deepEqual([good, bad], [[5], ["position_ahead"]]);
});

test("a slow subscription does not pause the others", async (t) => {
  const { client, socket, follow, accept } = await connected(t);
  void client.subscribe("r");
  const fast = follow();
  await accept(1);
  for (let seq = 1; seq <= 1100; seq++) await socket.event(seq);
  assert.deepEqual([fast.length, socket.commands], [1100, []]);
});

test("offline, a subscription waits until it is aborted or its deadline has passed", async (t) => {
  const { socket, follow, advance } = await connected(t);
  await socket.cut();
  const stop = new AbortController();
  const [aborted, waiting] = [follow({ signal: stop.signal }), follow()];
  await advance(29_000);
  stop.abort();
  await settle();
  assert.deepEqual([aborted, waiting], [["AbortError"], []]);
  await advance(2_000);
  assert.deepEqual(waiting, ["timeout"]);
});

test("a fork that loses the retention makes a cursor skip nothing", async (t) => {
  const { socket, follow, accept } = await connected(t);
  const seen = follow({ since: { seq: 0 } });
  await socket.take("subscribe").refuse("position_gone", { seq: "20" });
  await socket.take("subscribe").refuse("position_retracted", { seq: "9" });
  assert.equal(socket.commands[0].params.since.seq, "0");
  await accept(1);
  await socket.event(1);
  assert.deepEqual(seen, [1]);
});

test("a room that is replaced while expired entries are skipped is read from the given position", async (t) => {
  const { socket, follow, accept } = await connected(t);
  const seen = follow({ since: { seq: 0 } });
  await socket.take("subscribe").refuse("position_gone", { seq: "20" });
  await socket.take("subscribe").refuse("position_ahead");
  assert.equal(socket.commands[0].params.since.seq, "0");
  await accept(1);
  await socket.event(1);
  assert.deepEqual(seen, [1]);
});

test("so is a room whose successor has reached the skipped position", async (t) => {
  const { socket, follow, accept } = await connected(t);
  const seen = follow({ since: { seq: 0 } });
  await socket.take("subscribe").refuse("position_gone", { seq: "3" });
  await socket.take("subscribe").reply({ epoch: "1", first: "1", next: "3" });
  await socket.event(3);
  await socket.take("unsubscribe").reply();
  assert.equal(socket.commands[0].params.since.seq, "0");
  await accept(1);
  await socket.event(1);
  assert.deepEqual(seen, [1]);
});
