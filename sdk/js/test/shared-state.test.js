// State that changes without a view of this client: the entries of other tabs, and the copies of closed views.
import assert from "node:assert/strict";
import { test } from "node:test";
import { memoryStore } from "tigerchat";
import { settle, setUp } from "./fake-edge.js";

const HOUR_MS = 3_600_000;
const ENTRY = { id: "other", key: "01ba60d3380070008000000000000001", user: "ada", tenant: 1, method: "publish", params: { room: "r", body: "hi" } };

/** A client whose store the test reads, and changes as another tab would. */
function setUpStore(t, { entries = [], records = {}, loading } = {}) {
  let listener;
  const load = async () => structuredClone(entries);
  const clientRecords = { load: () => Promise.resolve(loading).then(() => records), put: async (key, json) => (records[key] = json), watch: (added) => void (listener = added) };
  const store = { ...memoryStore(), load, reload: load, clientRecords };
  return { ...setUp(t, { user: "ada", store }), entries, stored: () => Object.values(records).join(), announce: (key, value) => listener(key, JSON.stringify(value)) };
}

function copyOf(room, ageMs) {
  const name = `timeline ${room} 0 true false`;
  const value = { epoch: "1", older: false, newer: false, rows: [{ key: "k", message: { seq: "2", text: `secret of ${room}` } }] };
  return { [`view/${JSON.stringify([1, "ada", name])}`]: JSON.stringify({ user: "ada", tenant: 1, name, room, used: 1, time: Date.now() - ageMs, value }) };
}

test("another tab's message shows at once, and is sent only when that tab falls silent", async (t) => {
  const { client, connect, advance, entries, announce } = setUpStore(t);
  const socket = await connect();
  entries.push(ENTRY);
  announce("outbox", { type: "queued", entry: ENTRY });
  announce("outbox", { type: "queued", entry: { ...ENTRY, id: "foreign", user: "eve" } });
  announce("outbox", { type: "waiting", entry: ENTRY, delayMs: 3000 });
  await advance(7000);
  assert.deepEqual([client.pending, socket.commands], [[ENTRY], []]);

  await advance(1000);
  assert.deepEqual([client.pending, socket.take("publish").params.key], [[ENTRY], ENTRY.key]);
});

test("a timeline shows the refusal of a message that two tabs held", async (t) => {
  const { client, announce } = setUpStore(t, { entries: [ENTRY] });
  const timeline = client.timeline("r");
  timeline.watch(() => {});
  await settle();
  announce("failed/other", { user: "ada", entry: ENTRY, error: { code: 10006, name: "forbidden" }, order: 1 });
  assert.deepEqual(timeline.current.messages.map(({ status }) => status), ["failed"]);
});

test("lost access removes a copy from a store that loads slowly", async (t) => {
  let finishLoading;
  const loading = new Promise((resolve) => (finishLoading = resolve));
  const { client, sockets, connect, advance, stored } = setUpStore(t, { records: copyOf("lost", 0), loading });
  client.timeline("lost").watch(() => {});
  client.setToken("newer");
  await advance(2000);
  const earlySockets = sockets.length;
  finishLoading();
  assert.equal(earlySockets, 0, "a refusal could arrive before the copy");

  const socket = await connect();
  await socket.take("history").refuse("banned");
  await client.close();
  assert.doesNotMatch(stored(), /secret/);
});

test("erasures, lost access and age remove the stored text of closed views", async (t) => {
  const records = { ...copyOf("erased", 2 * HOUR_MS), ...copyOf("lost", 2 * HOUR_MS), ...copyOf("old", 800 * HOUR_MS), ...copyOf("fresh", 0) };
  const { client, connect, advance, stored } = setUpStore(t, { records });
  const page = { epoch: "1", head: "3", first: "1", older: false, newer: false, messages: [{ seq: "2", epoch: "1", kind: 1, author: "bob", erased: true }] };
  const socket = await connect();
  await advance(10_000);
  await socket.take("history").reply(page);
  await socket.take("history").refuse("not_member");
  await advance(1000);
  assert.deepEqual([stored().match(/secret of \w+/g), stored().includes('"erased":true')], [["secret of fresh"], true]);

  const erased = client.erase("fresh", 2);
  await settle();
  await Promise.all([socket.take("erase").reply({ seq: "3", epoch: "1" }), erased]);
  await advance(9000);
  await socket.take("history").reply(page);
  await advance(1000);
  assert.doesNotMatch(stored(), /secret/);
});
