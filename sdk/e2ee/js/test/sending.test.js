// Idempotency keys, slow mode and mentions of the room.
import assert from "node:assert/strict";
import { test } from "node:test";
import { ServerError } from "tigerchat";
import { bodies, device, pair, until } from "./support.js";

test("a job that is repeated at once, after a restart or on another device sends one message", async (t) => {
  const { room, ada, bob } = await pair(t);
  const other = await device(t, ada.user, { label: "other", recoveryKey: ada.recoveryKey });
  const job = (secure, text = "shipped") => secure.publish(room, text, { idempotency_key: "order-1042" });
  const results = await Promise.all([job(ada), job(ada)]);
  await ada.close();
  results.push(await job(await device(t, ada.user)));

  assert.deepEqual(results.map(({ duplicate }) => duplicate), [false, true, true]);
  assert.equal(new Set(results.map(({ seq }) => seq)).size, 1);
  await assert.rejects(job(other, "another text"), { reason: "key_conflict" });
  for (const reader of [bob, other]) assert.deepEqual(await bodies(reader, room), ["shipped"]);
});

test("an edit and a revocation overtake messages that wait for slow mode, which keep their order", async (t) => {
  const { room, ada, bob } = await pair(t, { slow_mode: 3600 });
  const phone = await device(t, bob.user, { label: "phone", recoveryKey: bob.recoveryKey });
  const { seq } = await bob.publish(room, "typo");
  const timeline = bob.timeline(room);
  const slowed = until(t, timeline, ({ messages }) => messages.some(({ error }) => error?.reason === "slow_mode"));
  const [cancelled] = await Promise.all(["cancelled", "one", "two"].map((text) => timeline.send(text)));
  await slowed;

  await bob.edit(room, seq, "edited");
  await bob.revokeDevice(phone.device);
  assert.ok(await timeline.cancel(cancelled));
  assert.deepEqual(await bodies(ada, room), ["edited"]);

  await bob.close();
  await ada.client.roomUpdate(room, { slow_mode: 0 });
  await (await device(t, bob.user)).flush();
  assert.deepEqual(await bodies(ada, room), ["edited", "one", "two"]);
});

test("only a moderator mentions the room, also with a message that is retried after a restart", async (t) => {
  const { room, ada, bob } = await pair(t);
  await assert.rejects(bob.publish(room, "everyone", { mention_room: true }), { reason: "forbidden" });
  await bob.close();
  await ada.client.memberSet(room, bob.user, { role: "moderator" });

  const again = await device(t, bob.user);
  await again.retry(again.failed[0].entry.id);
  const { messages } = await until(t, ada.timeline(room), ({ messages }) => messages[0]?.mentioned);
  assert.equal(messages[0].text, "everyone");
});

test("the edit of a lost message cannot be retried, because another message may have its sequence number", async (t) => {
  const { room, ada, bob } = await pair(t);
  const { seq } = await ada.publish(room, "innocent");
  const call = ada.client.call.bind(ada.client);
  const lost = new ServerError({ code: 14010, name: "position_retracted" });
  const { mock } = t.mock.method(ada.client, "call", (method, ...rest) => (method === "edit" ? Promise.reject(lost) : call(method, ...rest)));
  await assert.rejects(ada.edit(room, seq, "edited"), { reason: "position_retracted" });
  mock.restore();

  await assert.rejects(ada.retry(ada.failed[0].entry.id), { reason: "position_retracted" });
  assert.equal(ada.failed.length, 1);
  assert.deepEqual(await bodies(bob, room), ["innocent"]);
});
