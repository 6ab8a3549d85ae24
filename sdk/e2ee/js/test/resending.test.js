// Missed messages, against a real server.
import assert from "node:assert/strict";
import { test } from "node:test";
import { bodies, device, pair, until } from "./support.js";

test("a timeline shows a kept message whose keys have expired", async (t) => {
  const { room, ada, bob } = await pair(t, { retain_bytes: 30_000 });
  await bob.close();
  for (let count = 0; count < 5; count++) await ada.publish(room, "x".repeat(5000));
  await ada.publish(room, "kept");

  const silent = await device(t, bob.user, { resend: false });
  assert.equal((await bodies(silent, room)).at(-1), "before_join");
  await silent.close();

  const back = await device(t, bob.user);
  await back.askAgain(room);
  const { messages } = await until(t, back.timeline(room), (value) => value.messages.at(-1)?.body === "kept");
  assert.equal(messages.at(-1).approved, true);
});
