// The copies of recent views in a store that is slower than the chat. Messages wait in the same queue.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { Storage } from "../dist/storage.js";
import { RecentViews } from "../dist/views/recent.js";

test("a slow store gets one copy at a time, and only its latest value", async (t) => {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const writes = [];
  const put = (_key, json) => new Promise((finish) => writes.push({ value: JSON.parse(json).value, finish }));
  const recent = new RecentViews(new Storage({ clientRecords: { put } }), { user: "ada" }, { limit: 20, isStored: true });
  const written = () => writes.map(({ value }) => value);

  for (const second of [1, 2, 3]) {
    for (const room of ["a", "b"]) recent.put(`timeline ${room}`, `${room}${second}`, room);
    t.mock.timers.tick(1000);
    await setImmediate();
  }
  assert.deepEqual(written(), ["a1"]);

  for (const index of [0, 1]) {
    writes[index].finish();
    await setImmediate();
  }
  t.mock.timers.tick(1000);
  assert.deepEqual(written(), ["a1", "b3", "a3"]);

  recent.put("timeline b", "b4", "b");
  recent.close();
  assert.deepEqual(written(), ["a1", "b3", "a3", "b4"]);
});
