// The typed calls for global rooms, and retention in their timelines. The conformance suite covers the merged order.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "tigerchat";
import { Admin } from "tigerchat/server";
import { startDev } from "./dev-server.js";
import { settle, setUp } from "./fake-edge.js";

test("a backend carries a room to another region, whose merged history verifies", async (t) => {
  async function region(name: string, peer: string) {
    const { url, stop } = await startDev("--global-region", name, "--global-peer", peer);
    t.after(stop);
    return Object.assign(new Admin({ url, token: "demo-relay:relay" }), { url });
  }
  const [eu, us] = await Promise.all([region("eu", "us"), region("us", "eu")]);
  const carry = async (after?: string) => (await us.import("r", (await eu.export("r", "us", after)).batch!)).position;
  await eu.roomCreate("r", { kind: "open", regions: ["eu", "us"] });
  assert.equal((await eu.changes({ global: true }).next()).value.items[0]?.head, "1");
  const position = await carry(await carry());
  await eu.publish("r", "late");
  await us.publish("r", "local");
  await eu.confirm("r", "us", await carry(position));
  assert.equal((await eu.roomInfo("r")).peers?.[0]?.lag, 0);

  const ada = new Client({ url: us.url, token: "demo:ada", verify: true });
  t.after(() => ada.close());
  const { messages } = await ada.history("r", { order: "merged" });
  assert.deepEqual(messages.map(({ seq, origin, verified }) => [seq, origin?.region, verified]), [["1", "eu", true], ["3", "eu", true], ["2", "us", true]]);
  await us.roomUpdate("r", { detach: "eu", home: "us" });
  assert.equal((await us.roomInfo("r")).home, "us");
});

test("retention leaves the late messages in and before a timeline's window", async (t) => {
  const edge = setUp(t);
  const socket = await edge.connect();
  const page = (first: string, ...seqs: string[]) => {
    return { epoch: "1", first, head: "9", older: true, messages: seqs.map((seq) => ({ seq, kind: 1, origin: { id: String(9 - Number(seq)) } })) };
  };
  const timeline = edge.client.timeline("r");
  timeline.watch(() => {});
  await settle();
  await socket.take("history").reply(page("1", "7", "2"));
  socket.take("subscribe");
  const loaded = timeline.loadOlder();
  await settle();
  await socket.take("history").reply(page("3", "8"));
  await loaded;
  assert.deepEqual([timeline.current.messages.map(({ seq }) => seq), timeline.current.hasOlder], [["8", "7"], true]);
});
