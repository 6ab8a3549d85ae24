// Every method against a real cluster. Faults are the conformance suite's part.
import assert from "node:assert/strict";
import { once } from "node:events";
import { connect } from "node:net";
import { after, before, test } from "node:test";
import { Client, isError, Kind, ReadReceipts } from "tigerchat";
import { Admin } from "tigerchat/server";
import { startDev } from "./dev-server.js";

let dev;
before(async () => (dev = await startDev()));
after(() => dev?.stop());

function user(t, name, options) {
  const client = new Client({ url: dev.url, token: `demo:${name}`, verify: true, ...options });
  t.after(() => client.close());
  return client;
}

/** Returns a function that takes updates until one matches. */
function reader(subscription) {
  const updates = subscription[Symbol.asyncIterator]();
  return async (matches) => {
    for (;;) {
      const { value } = await updates.next();
      if (matches(value)) return value;
    }
  };
}

test("a verifying client reads an edited message in a page without replies", async (t) => {
  const ada = user(t, "ada");
  await ada.roomCreate("edited");
  await ada.publish("edited", "first");
  const { seq } = await ada.publish("edited", "old");
  await ada.edit("edited", seq, "new");

  const { messages } = await ada.history("edited", { replies: false });
  assert.deepEqual(messages.map(({ body }) => body), ["first", "new"]);
});

test("a private room's life, verified", async (t) => {
  const [ada, bob] = [user(t, "ada"), user(t, "bob")];
  await ada.roomCreate("team", { title: "Team 🐯", members: ["bob"] });
  const until = reader(await bob.subscribe("team", { since: { seq: 0 }, presence: true }));
  await until(({ users }) => users?.includes("bob"));
  const unread = new Promise((resolve) => bob.on("room_changed", (change) => change.unread === 2 && resolve(change.room)));
  const { seq } = await ada.publish("team", { text: "é".repeat(5000) });
  const reply = await ada.publish("team", null, { parent: seq });
  assert.equal(await unread, "team");
  await Promise.all([ada.edit("team", seq, { body: "new" }), ada.react("team", seq, "👍"), ada.unreact("team", seq, "👍"), ada.erase("team", reply.seq)]);
  await ada.roomUpdate("team", { meta: { topic: "launch" } });
  const kinds = [];
  await until(({ event }) => event?.verified && kinds.push(event.kind) === 7);
  assert.deepEqual(kinds, [Kind.message, Kind.message, Kind.edit, Kind.reaction, Kind.reaction, Kind.erasure, Kind.room]);

  await bob.signal("team", { typing: true });
  assert.deepEqual(await until(({ type }) => type === "signal"), { type: "signal", user: "bob", body: { typing: true } });
  assert.equal((await bob.history("team")).messages.filter(({ verified }) => verified).length, 8);
  assert.deepEqual((await bob.history("team", { current: true })).messages[0].body, { body: "new" });
  assert.deepEqual((await bob.roomInfo("team")).meta, { topic: "launch" });
  assert.deepEqual((await bob.presence("team")).users, ["bob"]);
  assert.equal((await bob.read("team")).unread, 0);
  assert.equal((await bob.rooms()).rooms[0].title, "Team 🐯");
  await ada.memberSet("team", "cy", { role: "reader" });
  assert.equal((await ada.members("team")).count, 3);
  await ada.memberRemove("team", "bob");
  await assert.rejects(until(() => false), (error) => isError(error, "not_member"));
  await ada.roomDelete("team");
  await assert.rejects(ada.subscribe("team"), { code: 13001, reason: "room_unknown", temporary: false });
});

test("a stored position resumes in a new client, and verifies the next entry", async (t) => {
  const ada = user(t, "ada", { pipeline: 64 });
  const { room } = await ada.directOpen(["bob"]);
  const first = await ada.subscribe(room, { last: 1 });
  await reader(first)(({ event }) => event);
  await Promise.all(Array.from({ length: 500 }, (_, index) => ada.publish(room, index)));
  const bodies = [];
  const until = reader(await user(t, "bob").subscribe(room, { since: JSON.parse(JSON.stringify(first.position)) }));
  await until(({ type, event }) => type === "live" || !bodies.push(event.verified && event.body));
  assert.deepEqual(bodies, Array.from({ length: 500 }, (_, index) => index));
});

test("a backend follows the change stream until it aborts", async () => {
  const admin = new Admin({ url: dev.url, token: "demo-server:indexer" });
  const stop = new AbortController();
  const pages = admin.changes({ after: "now", prefix: "indexed." }, { signal: stop.signal });
  assert.deepEqual((await pages.next()).value.items, []);
  const { epoch } = await admin.roomCreate("indexed.a");
  assert.deepEqual((await pages.next()).value.items.map((item) => item.event.seq), ["1"]);
  await admin.roomDelete("indexed.a");
  assert.deepEqual((await pages.next()).value.items, [{ room: "indexed.a", epoch, deleted: true }]);
  const waiting = pages.next();
  stop.abort();
  await assert.rejects(waiting, { name: "AbortError" });
});

test("a backend administers rooms and acts as a user", async (t) => {
  const admin = new Admin({ url: dev.url, token: "demo-server:bäckend" });
  await admin.roomCreate("orders", { members: ["ada"] });
  const send = () => admin.as("ada").publish("orders", "shipped", { idempotency_key: "order-1" });
  assert.deepEqual([(await send()).duplicate, (await send()).duplicate], [false, true]);
  assert.equal((await admin.history("orders")).messages.at(-1).author, "ada");
  await assert.rejects(admin.as("bob").history("orders"), { reason: "not_member" });
  assert.match((await admin.revoke({ user: "cy" })).before, /^\d+$/);
  assert.equal((await admin.status()).replicas, 3);
  assert.equal((await user(t, "", { token: "demo-server:backend", as: "dee" }).whoami()).user, "dee");
});

test("text from the line protocol verifies", async (t) => {
  const ada = user(t, "ada");
  await ada.roomOpen("lines");
  const until = reader(await ada.subscribe("lines"));
  const line = connect(dev.linePort, "127.0.0.1").resume();
  t.after(() => line.destroy());
  await once(line, "connect");
  line.write('login demo:bob\njoin lines\nsend "cafe" \\\nsend cafe\n');
  for (const body of ['"cafe" \\', "cafe"]) {
    const { event } = await until(({ event }) => event);
    assert.deepEqual([event.body, event.verified], [body, true]);
  }
});

test("a refused token and a wrong address are named", async (t) => {
  await assert.rejects(user(t, "", { token: "nonsense" }).whoami(), { reason: "unauthenticated" });
  const lost = user(t, "ada", { url: `${dev.url}/prefix` });
  const { error } = await new Promise((resolve) => lost.on("state", resolve));
  assert.match(error.message, /\/prefix\/v1\/ws failed: .* status 404/);
});

test("a server token acts as nothing but a name", async (t) => {
  const token = "demo-server:backend";
  const refusal = { reason: "invalid_argument", message: /as must be/ };
  const admin = new Admin({ url: dev.url, token });
  const client = user(t, "", { token });
  assert.throws(() => admin.as(undefined), refusal);
  for (const as of [null, "", 7, () => "ada"]) {
    assert.throws(() => admin.as(as), refusal);
    assert.throws(() => user(t, "", { token, as }), refusal);
    for (const api of [admin, admin.as("ada"), client]) await assert.rejects(api.call("whoami", {}, { as }), refusal);
  }
});

test("a write does not land in the next room of its name, if the server checks conditions", async (t) => {
  const [ada, bob] = [user(t, "ada"), user(t, "bob")];
  const old = await ada.roomCreate("again", { kind: "open" });
  await bob.publish("again", "first");
  await ada.roomDelete("again");
  const created = await ada.roomCreate("again", { kind: "open" });
  const isChecked = bob.features.includes("conditions");
  await assert.rejects(ada.roomDelete("again", { epoch: old.epoch }), { reason: isChecked ? "epoch_mismatch" : "unsupported" });
  const stale = bob.publish("again", "for the old room");
  await (isChecked ? assert.rejects(stale, { reason: "epoch_mismatch" }) : stale);
  assert.equal((await bob.publish("again", "for the new room")).epoch, created.epoch);
});

/** Watches a view until its value matches. */
const shows = (view, matches) => new Promise((resolve) => (view.watch((value) => matches(value) && resolve()), matches(view.current) && resolve()));

test("receipts join a running subscription, and follow markers and members", async (t) => {
  const [gil, hal] = [user(t, "gil"), user(t, "hal")];
  await gil.roomCreate("seen", { members: ["hal"] });
  await gil.subscribe("seen");
  const receipts = new ReadReceipts(gil, "seen");
  await shows(receipts, ({ status }) => status === "ready");
  await gil.publish("seen", "look");
  await hal.read("seen", 2);
  await shows(receipts, ({ markers }) => markers.get("hal") === "2");
  await hal.publish("seen", "a marker follows its user's message");
  await shows(receipts, ({ markers }) => markers.get("hal") === "3");
  await hal.memberRemove("seen", "hal");
  await shows(receipts, ({ markers }) => markers.size === 0);
});

test("an edit replaces mentions, and a hidden room is listed apart", async (t) => {
  const ivy = user(t, "ivy");
  const admin = new Admin({ url: dev.url, token: "demo-server:app" });
  await admin.roomCreate("pings", { members: ["ivy"] });
  const { seq } = await admin.publish("pings", "@ivy", { mentions: ["ivy"] });
  const [inbox, hidden] = [ivy.inbox(), ivy.inbox({ hidden: true })];
  await shows(inbox, ({ mentions }) => mentions === 1);
  await admin.edit("pings", seq, "nobody", { mentions: [] });
  await shows(inbox, ({ mentions }) => mentions === 0);
  await shows(hidden, ({ status }) => status === "ready");
  await ivy.inboxSet("pings", { hidden: true });
  await shows(hidden, ({ rooms }) => rooms[0]?.room === "pings");
  assert.deepEqual(inbox.current.rooms, []);
});

test("a user's profile, blocks, messages and reports are exported, and then deleted", async (t) => {
  const joe = user(t, "joe");
  const admin = new Admin({ url: dev.url, token: "demo-server:app" });
  await joe.userSet({ name: "Joe" });
  for (const other of ["eve", "kim"]) await joe.block(other);
  await joe.unblock("kim");
  assert.deepEqual((await joe.blocks()).users, ["eve"]);
  for (const room of ["ledger", "notes"]) await admin.roomCreate(room, { members: ["joe"], immutable: room === "ledger" });
  await joe.publish("ledger", "stays");
  for (let count = 0; count < 20; count++) await joe.publish("notes", "x".repeat(16_000));
  await joe.report("ledger", 2, "a mistake");
  const pages = [];
  for await (const page of admin.userExport("joe")) pages.push(page);
  const all = (name) => pages.flatMap((page) => page[name]);
  assert.deepEqual([pages.length > 1, pages[0].profile.name, all("blocks"), all("rooms").length, all("entries").length], [true, "Joe", ["eve"], 2, 22]);

  await assert.rejects(admin.waitForDeletion("joe"), { reason: "no_deletion" });
  await admin.userDelete("joe", { erase: true });
  const { state, erased, kept } = await admin.waitForDeletion("joe");
  assert.deepEqual([state, erased, kept, (await admin.users(["joe"])).users], ["done", 21, ["ledger"], [{ user: "joe", deleted: true }]]);
});
