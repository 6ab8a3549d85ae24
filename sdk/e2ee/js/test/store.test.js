import assert from "node:assert/strict";
import { join } from "node:path";
import { test } from "node:test";
import { sqliteStore } from "tigerchat-e2ee/node";
import { folder } from "./support.js";

test("a text stays only if its entry is confirmed with the same time", async (t) => {
  const [store, room, time] = [sqliteStore(join(folder, "confirmed")), "team", "1767225601030249040"];
  t.after(() => store.close());
  await store.records();
  await store.apply([1, 2, 3].map((seq) => ({ type: "text", text: { room, seq, message: seq, time } })));
  await store.apply([time, "1767225601030249041"].map((time, at) => ({ type: "confirm", room, seq: at + 1, time })));
  assert.deepEqual((await store.texts(room, 1, 3)).map((text) => text.seq), [1, 3]);
});
