// Features, remembered epochs, explicit conditions, and the keys of deletions and revocations.
import assert from "node:assert/strict";
import { once } from "node:events";
import { copyFile, mkdtemp, rm } from "node:fs/promises";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { emojiKey, fileStore, memoryStore } from "tigerchat";
import { Admin } from "tigerchat/server";
import { Epochs } from "../dist/rooms/epochs.js";
import { settle, setUp, watch } from "./fake-edge.js";

const NEW = { features: ["conditions"] };
const PENDING = ["upgrade_pending", { temporary: true }];

const WRITES = {
  publish: (api, conditions) => api.publish("r", 1, conditions),
  edit: (api, conditions) => api.edit("r", 1, 2, conditions),
  erase: (api, conditions) => api.erase("r", 1, conditions),
  react: (api, conditions) => api.unreact("r", 1, "x", conditions),
  read: (api, conditions) => api.read("r", 1, conditions),
  room_update: (api, conditions) => api.roomUpdate("r", { title: "t", ...conditions }),
  member_set: (api, conditions) => api.memberSet("r", "bob", conditions),
  member_remove: (api, conditions) => api.memberRemove("r", "bob", conditions),
  room_delete: (api, conditions) => api.roomDelete("r", conditions),
};

/** Starts a call, and returns its command with its `outcome`. */
async function sent(socket, method, promise) {
  const outcome = watch(promise);
  await settle();
  return { ...socket.take(method), outcome };
}

/** A client that knows the epoch 12 of the room r. */
async function inRoom(t, session = NEW, options = {}) {
  const edge = setUp(t, options);
  const socket = await edge.connect(session);
  await (await sent(socket, "room_open", edge.client.roomOpen("r"))).reply({ epoch: "12" });
  return { ...edge, socket };
}

/** The epoch that a new write carries. */
async function nextEpoch(client, socket, room = "r") {
  const command = await sent(socket, "read", client.read(room));
  await command.reply();
  return command.params.epoch;
}

test("the features are those of the latest connection", async (t) => {
  const { client, connect } = setUp(t);
  assert.deepEqual(client.features, []);
  await (await connect({ features: ["conditions", "future"] })).cut();
  assert.deepEqual(client.features, ["conditions", "future"]);
  await connect();
  assert.deepEqual(client.features, []);
});

for (const [name, session, expected] of [["with", NEW, "12"], ["without", {}, undefined]]) {
  test(`every write carries the known epoch only if it is checked: a server ${name} conditions`, async (t) => {
    const { client, socket } = await inRoom(t, session);
    for (const [method, write] of Object.entries(WRITES)) {
      const command = await sent(socket, method, write(client));
      assert.equal(command.params.epoch, expected, method);
      await command.reply();
    }
    assert.equal((await sent(socket, "room_open", client.roomOpen("r"))).params.epoch, undefined);
  });
}

test("an epoch is learned from replies, the inbox and events, and not from a late reply", async (t) => {
  const { client, socket } = await inRoom(t);
  assert.equal(await nextEpoch(client, socket, "@d"), undefined);
  await (await sent(socket, "direct_open", client.directOpen(["bob"]))).reply({ room: "@d", epoch: "5" });
  assert.equal(await nextEpoch(client, socket, "@d"), "5");
  await (await sent(socket, "rooms", client.rooms())).reply({ rooms: [{ room: "e", last: null }, { room: "r", last: { epoch: "20" } }] });
  assert.equal(await nextEpoch(client, socket), "20");
  await socket.event(1, { epoch: "100" });
  await (await sent(socket, "room_info", client.roomInfo("r"))).reply({ epoch: "20" });
  assert.equal(await nextEpoch(client, socket), "100");
});

test("only the epochs of recently seen rooms are kept", () => {
  const epochs = new Epochs();
  for (let room = 0; room < 25_000; room++) for (const name of ["busy", `${room}`]) epochs.learn(name, "1");
  assert.deepEqual(["busy", "0", "15001"].map((room) => epochs.get(room)), ["1", undefined, "1"]);
});

test("a write that was queued offline keeps its epoch, and its refusal keeps the new one", async (t) => {
  const { client, socket, connect } = await inRoom(t);
  await socket.cut();
  const outcomes = [client.erase("r", 2), client.publish("r", "private")].map(watch);
  const next = await connect(NEW);
  await next.event(1, { epoch: "30" });
  for (const method of ["erase", "publish"]) {
    const command = next.take(method);
    assert.equal(command.params.epoch, "12");
    await command.refuse("epoch_mismatch");
  }
  assert.deepEqual([outcomes.map(({ error }) => error.reason), next.commands], [["epoch_mismatch", "epoch_mismatch"], []]);
  assert.equal(await nextEpoch(client, next), "30");
});

test("the epoch is stored with the entry, and sent by the next run", async (t) => {
  const entries = [];
  const store = { ...memoryStore(), load: async () => entries.slice(), add: async (entry) => entries.push(JSON.parse(JSON.stringify(entry))) };
  await t.test("the first run, on a server without conditions", async (t) => {
    const { client, socket } = await inRoom(t, {}, { store });
    await sent(socket, "publish", client.publish("r", 1));
  });
  await t.test("the next run", async (t) => {
    assert.equal((await setUp(t, { store }).connect(NEW)).take("publish").params.epoch, "12");
  });
});

for (const [file, expected] of [["plain", [undefined, undefined]], ["epochs", ["12", "15"]]]) {
  test(`the golden outbox "${file}" is loaded and sent`, async (t) => {
    const folder = await mkdtemp(join(tmpdir(), "tigerchat-outbox-"));
    t.after(() => rm(folder, { recursive: true }));
    await copyFile(new URL(`golden/${file}.outbox`, import.meta.url), join(folder, "outbox"));
    const store = fileStore(join(folder, "outbox"));
    const entries = await store.load();
    await store.close();
    const socket = await setUp(t, { store: { ...memoryStore(), load: async () => entries } }).connect(NEW);
    const publish = socket.take("publish");
    await publish.reply();
    assert.deepEqual([publish.params.body, publish.params.key.at(-1)], [{ text: "hi" }, "1"]);
    assert.deepEqual([publish.params.epoch, socket.take("erase").params.epoch], expected);
  });
}

for (const reason of ["epoch_mismatch", "room_deleted", "room_unknown"]) {
  test(`${reason} fails one write permanently, and the next has no epoch`, async (t) => {
    const { client, socket, advance } = await inRoom(t);
    const first = await sent(socket, "publish", client.publish("r", 1));
    await first.refuse(reason);
    await advance(2000);
    assert.deepEqual([first.outcome.error.reason, socket.commands, client.pending], [reason, [], []]);
    const second = await sent(socket, "publish", client.publish("r", 2));
    assert.equal(second.params.epoch, undefined);
    await second.reply({ epoch: "30" });
    assert.equal(await nextEpoch(client, socket), "30");
  });
}

test("the client's own deletion forgets the epoch, but not that of the next room", async (t) => {
  const { client, socket } = await inRoom(t);
  await (await sent(socket, "room_delete", client.roomDelete("r"))).reply({ room: "r", epoch: "12" });
  assert.equal(await nextEpoch(client, socket), undefined);
  await socket.event(1, { epoch: "30" });
  await (await sent(socket, "room_delete", client.roomDelete("r"))).reply({ room: "r", epoch: "12", duplicate: true });
  assert.equal(await nextEpoch(client, socket), "30");
});

test("a subscription that ends with a deletion forgets the epoch", async (t) => {
  const { client, socket } = await inRoom(t);
  await (await sent(socket, "subscribe", client.subscribe("r"))).reply({ epoch: "12", next: "1" });
  await socket.push({ resync: { code: 14009, name: "room_deleted" } });
  assert.equal(await nextEpoch(client, socket), undefined);
});

test("a replaced cluster voids the known epochs", async (t) => {
  const { client, socket, open, connect } = await inRoom(t);
  await socket.cut();
  await (await open()).take("connect").refuse("cluster_replaced", { cluster: "c2" });
  assert.equal(await nextEpoch(client, await connect({ ...NEW, cluster: "c2" })), undefined);
});

test("an old key is not replaced after a search in another room of the same name", async (t) => {
  const { client, socket } = await inRoom(t, {});
  const publish = await sent(socket, "publish", client.publish("r", 1));
  await publish.refuse("key_too_old");
  await socket.take("history").reply({ epoch: "30", first: "1", head: "0", newer: false, messages: [] });
  assert.deepEqual([publish.outcome.error.reason, socket.commands], ["key_too_old", []]);
});

test("explicit conditions replace the known epoch", async (t) => {
  const { client, socket } = await inRoom(t);
  for (const [method, write] of Object.entries(WRITES)) {
    const expect_seq = method === "read" ? undefined : 0;
    const command = await sent(socket, method, write(client, { epoch: 7, expect_seq }));
    assert.deepEqual([command.params.epoch, command.params.expect_seq], [7, expect_seq], method);
    await command.refuse("epoch_mismatch");
  }
  assert.equal(await nextEpoch(client, socket), "12");
});

test("a condition that the server would ignore is refused, and nothing is sent", async (t) => {
  const { client, socket } = await inRoom(t, {});
  for (const [method, write] of Object.entries(WRITES)) {
    await assert.rejects(write(client, { epoch: "12" }), { reason: "unsupported", message: /conditions/ });
    await assert.rejects(write(client, { epoch: NaN }), { reason: "invalid_argument" });
    if (method !== "publish") await assert.rejects(write(client, { expect_seq: 0 }), { reason: "unsupported" });
  }
  assert.equal((await sent(socket, "publish", client.publish("r", 1, { expect_seq: 0 }))).params.expect_seq, 0);
});

for (const method of ["publish", "room_delete"]) {
  test(`a ${method} that the shard cannot check makes the client read the features again`, async (t) => {
    const { client, socket, connect } = await inRoom(t);
    const first = await sent(socket, method, WRITES[method](client));
    await first.refuse(...PENDING);
    assert.equal(socket.closed, true);
    const { params } = (await connect()).take(method);
    assert.deepEqual([params.key, params.epoch], [first.params.key, undefined]);
  });
}

test("reconnects for the features back off", async (t) => {
  t.mock.method(Math, "random", () => 0.8);
  const { client, socket, connect, now } = await inRoom(t);
  let command = await sent(socket, "publish", client.publish("r", 1));
  for (const expected of [200, 400, 800]) {
    const start = now();
    await command.refuse(...PENDING);
    command = (await connect(NEW)).take("publish");
    assert.equal(now() - start, expected);
  }
});

for (const [method, call] of [["room_delete", (client) => client.roomDelete("r")], ["revoke", (client) => client.revoke({ user: "bob" })]]) {
  test(`a ${method} with an unknown outcome is repeated under its key`, async (t) => {
    const { client, socket, connect } = await inRoom(t);
    const first = await sent(socket, method, call(client));
    assert.match(first.params.key, /^[0-9a-f]{32}$/);
    await socket.cut();
    const again = (await connect(NEW)).take(method);
    await again.reply({ duplicate: true });
    assert.deepEqual([again.params, first.outcome.value.duplicate], [first.params, true]);
  });
}

for (const [name, before, after] of [["its first edge", {}, NEW], ["the next edge", NEW, {}]]) {
  test(`a deletion is not repeated if ${name} ignores keys`, async (t) => {
    const { client, socket, connect } = await inRoom(t, before);
    const { outcome } = await sent(socket, "room_delete", client.roomDelete("r"));
    await socket.cut();
    assert.deepEqual([(await connect(after)).commands, outcome.error.reason], [[], "connection_lost"]);
  });
}

test("adding a member names no role", async (t) => {
  const { client, socket } = await inRoom(t, {});
  const { params } = await sent(socket, "member_set", client.memberSet("r", "bob"));
  assert.deepEqual(Object.keys(params).sort(), ["key", "room", "user"]);
});

test("emoji are compared without variation selectors, and with skin tones", () => {
  assert.deepEqual(["\u2764\uFE0F", "\u2764\uFE0E", "👍🏽"].map(emojiKey), ["\u2764", "\u2764", "👍🏽"]);
});

/** An Admin whose edge gives these answers in turn. For `undefined` it cuts the connection. */
async function backend(t, answers) {
  const requests = [];
  const server = createServer(async (request, response) => {
    requests.push(await json(request));
    const answer = answers.shift();
    if (answer) response.end(JSON.stringify({ id: 1, ...answer }));
    else response.destroy();
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close());
  return { admin: new Admin({ url: `http://127.0.0.1:${server.address().port}`, token: "t" }), requests };
}

test("a backend's condition is refused unless the edge lists the feature", async (t) => {
  const { admin, requests } = await backend(t, [{ status: {} }]);
  await assert.rejects(admin.erase("r", 1, { epoch: "12" }), { reason: "unsupported" });
  assert.deepEqual(requests, [{ id: 1, status: {} }]);
});

test("a backend repeats a deletion only on an edge that lists the feature", async (t) => {
  const answers = [undefined, { status: NEW }, undefined, { status: NEW }, { room_delete: { duplicate: true } }, { status: NEW }, undefined, { status: {} }];
  const { admin, requests } = await backend(t, answers);
  await assert.rejects(admin.roomDelete("r"), { reason: "connection_lost" });
  assert.equal((await admin.roomDelete("r", { epoch: "12" })).duplicate, true);
  assert.deepEqual([requests[4], requests[4].room_delete.epoch, requests[4].room_delete.key.length], [requests[2], "12", 32]);
  await assert.rejects(admin.roomDelete("r", { epoch: "12" }), { reason: "connection_lost" });
  assert.equal(requests.length, 8);
});
