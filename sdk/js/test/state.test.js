// What a client owns across views, tokens and restarts: failed entries, recent views, and their store.
import assert from "node:assert/strict";
import { cp, mkdtemp, readdir, readFile, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { Client, fileStore, memoryStore } from "tigerchat";
import { startDev } from "./dev-server.js";
import { settle, setUp, watch } from "./fake-edge.js";

const OFFLINE = { socket: () => ({ send() {}, close() {} }) };
const TOO_LARGE = "refused".padEnd(17_000);

let dev;
let folder;
before(async () => {
  dev = await startDev();
  folder = await mkdtemp(join(tmpdir(), "tigerchat-state-"));
});
after(() => Promise.all([dev?.stop(), rm(folder, { recursive: true })]));

function open(t, user, store, options) {
  const client = new Client({ url: dev.url, token: `demo:${user}`, user, store: store && fileStore(join(folder, store)), ...options });
  t.after(() => client.close());
  return client;
}

/** Watches a view until its value satisfies the predicate. */
function until(view, predicate) {
  return new Promise((resolve) => {
    const stop = view.watch((value) => {
      if (!predicate(value)) return;
      stop();
      resolve(value);
    });
  });
}

const isLive = ({ status, cached }) => status === "ready" && !cached;
const shown = ({ messages }) => messages.map(({ text, status }) => `${text.trim()} ${status}`);

async function storedText(store) {
  const records = await readdir(join(folder, `${store}.records`));
  const names = [store, ...records.map((name) => join(`${store}.records`, name))];
  return (await Promise.all(names.map((name) => readFile(join(folder, name), "utf8")))).join();
}

/** Leaves a room and a store of this name, with a committed, a failed and a pending message. */
async function fill(t, user, name) {
  const client = open(t, user, name);
  await client.roomCreate(name);
  await client.publish(name, "committed");
  await client.timeline(name).send(TOO_LARGE);
  await Promise.all([client.flush(), until(client.timeline(name), isLive), until(client.inbox(), isLive)]);
  await client.close();

  const offline = open(t, user, name, OFFLINE);
  await offline.timeline(name).send("waiting");
  await offline.close();
}

test("a restart shows the last page, the inbox and all unsent messages offline, and then catches up", async (t) => {
  await fill(t, "ada", "restart");
  await open(t, "ada").erase("restart", 2);
  const offline = open(t, "ada", "restart", OFFLINE);
  assert.deepEqual(shown(await until(offline.timeline("restart"), ({ cached }) => cached)), ["committed sent", "refused failed", "waiting pending"]);
  assert.equal((await until(offline.inbox(), ({ cached }) => cached)).rooms[0].room, "restart");
  await offline.close();

  const online = open(t, "ada", "restart");
  await online.flush();
  assert.deepEqual(shown(await until(online.timeline("restart"), isLive)), [" sent", "waiting sent", "refused failed"]);
  await until(online.inbox(), isLive);
  assert.equal(await online.cancel(online.failed[0].entry.id), true);
  await online.close();
  assert.doesNotMatch(await storedText("restart"), /committed|refused/);
});

test("a store shows nothing to another user or tenant, and a logout clears only its user", async (t) => {
  await fill(t, "bob", "owner");
  for (const [user, options, texts] of [["eve", {}, []], ["bob", { tenant: 2 }, ["waiting pending"]]]) {
    const other = open(t, user, "owner", { ...OFFLINE, ...options });
    await other.timeline("elsewhere").send("other");
    // The pending message was written offline without the option `tenant`.
    assert.deepEqual([shown(await until(other.timeline("owner"), () => true)), other.failed], [texts, []]);
    await other.cancel(other.pending.at(-1).id);
    await other.close();
  }

  const eve = open(t, "eve", "owner", OFFLINE);
  await eve.timeline("elsewhere").send("from eve");
  await eve.close();
  await assert.rejects(open(t, undefined, "owner", OFFLINE).logout(), { reason: "invalid_argument" });
  await open(t, "bob", "owner", OFFLINE).logout();
  assert.doesNotMatch(await storedText("owner"), /bob|committed|refused|waiting/);
  assert.match(await storedText("owner"), /from eve/);
});

test("a room that was lost while offline leaves the store with the next inbox", async (t) => {
  await fill(t, "cy", "lost");
  await open(t, "cy").roomDelete("lost");
  const client = open(t, "cy", "lost");
  await client.flush();
  await until(client.inbox(), isLive);
  await client.close();
  assert.doesNotMatch(await storedText("lost"), /committed/);
});

test("only the most recently used timelines are kept", async (t) => {
  const client = open(t, "dee", undefined, { recentViews: 2 });
  for (const room of ["a", "b", "a", "c"]) await client.roomOpen(room).then(() => until(client.timeline(room), isLive));
  const first = await Promise.all(["a", "b", "c"].map((room) => until(client.timeline(room), () => true)));
  assert.deepEqual(first.map(({ status }) => status), ["ready", "loading", "ready"]);
});

test("the golden store with records opens", async (t) => {
  for (const suffix of ["", ".records"]) await cp(new URL(`golden/state.outbox${suffix}`, import.meta.url), join(folder, `golden${suffix}`), { recursive: true });
  const client = open(t, "ada", "golden", OFFLINE);
  const value = await until(client.timeline("team"), ({ cached }) => cached);
  assert.deepEqual(shown(value), ["committed sent", "refused failed", "waiting pending"]);
  assert.deepEqual([value.messages[0].blocked, client.failed[0].error.reason], [true, "muted"]);
  assert.equal((await until(client.inbox(), ({ cached }) => cached)).rooms[0].title, "Team");
});

test("a crash during a refusal or a retry neither repeats nor loses the message", async (t) => {
  const entry = (id, more) => ({ id, user: "ada", method: "publish", params: { room: "r", body: id }, ...more });
  const record = (id) => [`failed/${id}`, JSON.stringify({ user: "ada", entry: entry(id), error: { code: 10006, name: "forbidden" }, order: 1 })];
  const clientRecords = { load: async () => Object.fromEntries(["refused", "old"].map(record)), put: async () => {} };
  const { client, connect } = setUp(t, { store: { ...memoryStore(), clientRecords, load: async () => [entry("refused"), entry("new", { replaces: "old" })] } });
  await connect();
  assert.deepEqual([client.failed.map(({ entry }) => entry.id), client.pending.map(({ id }) => id)], [["refused"], ["new"]]);
});

test("failures without a promise are never dropped, and do not stop a bot", async (t) => {
  const { client, connect } = setUp(t, { outboxLimit: 1 });
  const socket = await connect();
  const id = await client.timeline("r").send("by a user");
  await socket.take("publish").refuse("forbidden");
  await assert.rejects(client.timeline("r").send("another"), { reason: "queue_full" });
  for (let count = 0; count < 110; count++) {
    watch(client.publish("r", count));
    await settle();
    await socket.take("publish").refuse("forbidden");
  }
  assert.deepEqual([client.failed.length, client.failed[0].entry.id], [101, id]);

  await Promise.all([client.retry(id), client.retry(id)]);
  assert.deepEqual([client.failed.length, client.pending.length], [100, 1]);
});

for (const [name, session, tenant] of [["user", { user: "bob" }, 1], ["tenant", {}, 2]]) {
  test(`a new token of another ${name} sends nothing that is pending`, async (t) => {
    const { client, connect } = setUp(t);
    const socket = await connect();
    client.setToken("other");
    await settle();
    await socket.take("refresh").refuse("forbidden");
    await client.timeline("r").send("private");
    const next = await connect(session, tenant);
    assert.deepEqual([next.commands, client.state.error.reason], [[], "invalid_argument"]);
  });
}

test("a token that is set during a login replaces the refused one", async (t) => {
  const { client, open, connect } = setUp(t);
  const socket = await open();
  client.setToken("new");
  await socket.take("connect").refuse("token_revoked");
  assert.equal((await connect()).login.params.token, "new");
});

test("a view that the token forbade starts again with a new token", async (t) => {
  const { client, connect, advance } = setUp(t);
  const socket = await connect();
  client.timeline("r").watch(() => {});
  await settle();
  await socket.take("history").refuse("forbidden");
  client.setToken("wider");
  await settle();
  await socket.take("refresh").reply();
  await advance(250);
  assert.equal(socket.commands[0].method, "history");
});

test("views work with the AbortController of React Native", async (t) => {
  const { AbortController } = globalThis;
  t.after(() => Object.assign(globalThis, { AbortController }));
  globalThis.AbortController = class {
    signal = Object.assign(new EventTarget(), { aborted: false });
    abort() {
      if (!this.signal.aborted) Object.assign(this.signal, { aborted: true }).dispatchEvent(new Event("abort"));
    }
  };

  const client = open(t, "fay");
  await client.roomCreate("native");
  for (const view of [client.timeline("native"), client.inbox(), client.typing("native")]) {
    assert.equal((await until(view, ({ status }) => status !== "loading")).error, undefined);
  }
});
