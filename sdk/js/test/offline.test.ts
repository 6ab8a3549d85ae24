// Cancellation, read markers, badges and tokens around a lost connection.
import assert from "node:assert/strict";
import { test } from "node:test";
import { ClientError, memoryStore, type OutboxEntry, type RoomChange } from "tigerchat";
import { settle, setUp, watch } from "./fake-edge.js";

const badge = { head: "2", role: "member", read: "1", unread: 1 };

test("only an entry that was never sent can be cancelled", async (t) => {
  const { client, connect } = setUp(t);
  const socket = await connect();
  watch(client.publish("r", 1));
  const second = assert.rejects(client.publish("r", 2), { reason: "cancelled" });
  await settle();
  await socket.cut();
  assert.deepEqual(await Promise.all(client.pending.map(({ id }) => client.cancel(id))), [false, true]);
  await second;
  const next = await connect();
  await next.take("publish").reply();
  assert.deepEqual(next.commands, []);
});

test("slow mode is reported, and delays neither an erasure nor a cancellation", async (t) => {
  const { client, connect } = setUp(t);
  const socket = await connect();
  const waiting = new Promise<string>((resolve) => client.on("waiting", ({ entry }) => resolve(entry.id)));
  watch(client.publish("r", 2));
  const erased = client.erase("r", 1);
  await settle();
  await socket.take("publish").refuse("slow_mode", { temporary: true, retry_after_ms: 20_000 });
  await socket.take("erase").reply({ seq: "2" });
  assert.deepEqual([(await erased).seq, await client.cancel(await waiting)], ["2", true]);
});

test("markers set offline merge into one, which covers only what was seen", async (t) => {
  const { client, connect } = setUp(t, { deadlineMs: 1 });
  const socket = await connect();
  await socket.push({ room_changed: { ...badge, unread: 0 } });
  await socket.cut();
  const reads = Promise.all([client.read("r", 1), client.read("r")]);
  const command = (await connect()).take("read");
  assert.deepEqual(command.params, { cluster: "c1", room: "r", seq: "2" });
  await command.reply({ unread: 3 });
  assert.deepEqual(await reads, [{ unread: 3 }, { unread: 3 }]);
});

test("badges that were cleared while offline are reported", async (t) => {
  const { client, connect } = setUp(t);
  const socket = await connect();
  for (const room of ["read", "left"]) await socket.push({ room, room_changed: badge });
  await socket.cut();
  const changes: RoomChange[] = [];
  client.on("room_changed", (change) => changes.push(change));
  const next = await connect();
  await next.take("room_info").reply({ ...badge, unread: 0 });
  await next.take("room_info").refuse("not_member");
  assert.deepEqual(changes, [{ room: "read", ...badge, unread: 0 }, { room: "left", removed: true }]);
});

test("another tab's older entry is sent first", async (t) => {
  const entries: OutboxEntry[] = [{ id: "other", method: "publish", params: { room: "r", body: "one" } }];
  const { client, connect } = setUp(t, { store: { ...memoryStore(), add: async (entry: OutboxEntry) => entries.push(entry), reload: async () => entries } });
  watch(client.publish("r", "two"));
  const socket = await connect();
  for (const body of ["one", "two"]) {
    assert.equal(socket.commands[0].params.body, body);
    await socket.take("publish").reply();
  }
});

test("a token callback that has worked is asked again until it reports a logout", async (t) => {
  let logout: Error | undefined = undefined;
  const { client, connect, open, advance } = setUp(t, { token: () => (logout ? Promise.reject(logout) : "t") });
  await (await connect()).cut();
  for (const name of ["unauthenticated", "token_expired", "token_expired", "token_expired"]) await (await open()).take("connect").refuse(name);
  await (await connect()).cut();
  logout = new ClientError("logged_out", "the session has ended");
  await advance(1000);
  assert.deepEqual(client.state, { status: "closed", error: logout });
});

test("keys are unique without a global crypto", async (t) => {
  t.mock.getter(globalThis, "crypto", () => undefined);
  const { client, connect } = setUp(t);
  await connect();
  for (let n = 0; n < 500; n++) watch(client.publish("r", n));
  await settle();
  assert.equal(new Set(client.pending.map(({ key }) => key)).size, 500);
});
