// Attachments and search, against a real cluster and against stores that misbehave.
import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";
import { after, test } from "node:test";
import { Client } from "tigerchat";
import { attachmentsOf, cancelUpload, download, downloadUrl, forward, removeAttachment, upload, withAttachments } from "tigerchat/attachments";
import { search } from "tigerchat/search";
import { Admin } from "tigerchat/server";
import { cacheOf } from "../dist/attachments/cache.js";
import { startDev } from "./dev-server.js";
import { SERVER_TIME, settle, setUp, watch } from "./fake-edge.js";
import { startSearchMock } from "./search-mock.js";

const VECTORS = JSON.parse(readFileSync(new URL("../../conformance/attachments.json", import.meta.url), "utf8"));
const [FILE] = VECTORS[0].attachments;

const service = await startSearchMock();
const dev = await startDev("--search", service.url);
after(() => Promise.all([dev.stop(), service.stop()]));

function connect(t, token, options) {
  const client = new Client({ url: dev.url, token, ...options });
  t.after(() => client.close());
  return client;
}

/** A stand-in for a client, whose signed URLs lead to `handler`. */
async function withStore(t, handler) {
  const store = createServer(handler);
  await once(store.listen(0, "127.0.0.1"), "listening");
  t.after(() => store.close().closeAllConnections());
  const url = `http://127.0.0.1:${store.address().port}/?signature=secret`;
  return { call: async () => ({ url, attachment: FILE.id, headers: [{ name: "x-signed", value: "yes" }] }) };
}

test("bodies have the attachments of the shared vectors", () => {
  for (const { name, body, attachments } of VECTORS) assert.deepEqual(attachmentsOf(body), attachments, name);
});

test("a file is described, checked, kept by an edit, and gone after erasure", async (t) => {
  const [ada, bob, admin] = [connect(t, "demo:ada"), connect(t, "demo:bob"), new Admin({ url: dev.url, token: "demo-server:backend" })];
  const [bytes, reports] = [randomBytes(200_000), []];
  const file = await upload(ada, "general", new File([bytes], "zoë.png", { type: "image/png" }), { onProgress: ({ loaded }) => reports.push(loaded) });
  assert.deepEqual(file, { id: file.id, name: "zoë.png", type: "image/png", size: 200_000, sha256: createHash("sha256").update(bytes).digest("hex") });
  assert.deepEqual(reports, [0, 65_536, 131_072, 196_608, 200_000]);
  const empty = await upload(admin.as("ada"), "general", new Uint8Array(), { name: "page.html", type: "text/html" });
  await assert.rejects(admin.as("bob").publish("general", "mine", { attachments: [file] }), { reason: "attachment_unknown" });
  const { seq } = await ada.publish("general", "look", { attachments: [file, empty] });
  assert.deepEqual(withAttachments([1], [file]).text, [1]);
  await ada.edit("general", seq, withAttachments({ text: "see" }, [file, empty]));
  const { messages } = await bob.history("general", { current: true, consistency: "linearizable" });
  assert.deepEqual(messages.at(-1).body, { text: "see", attachments: [file, empty] });

  const [picture, page] = await Promise.all([file, empty].map((item) => download(bob, "general", item, { seq })));
  assert.deepEqual([Buffer.from(await picture.arrayBuffer()), picture.type, page.size, page.type], [bytes, "image/png", 0, "application/octet-stream"]);
  for (const claim of [{ size: 10 }, { size: 2 ** 50 }, { sha256: empty.sha256 }]) {
    await assert.rejects(download(bob, "general", { ...file, ...claim }, { seq }), { reason: "attachment_mismatch" });
  }
  const saved = await fetch(await downloadUrl(bob, "general", { ...empty, name: `page${"🐯".repeat(500)}` }, { seq }));
  assert.match(saved.headers.get("content-disposition"), /^attachment;.*page/);
  await assert.rejects(downloadUrl(bob, "general", { ...file, key: file.sha256 }), { reason: "invalid_argument" });
  await ada.erase("general", seq);
  await assert.rejects(download(ada, "general", file, { seq }), { reason: "attachment_unknown" });
  await assert.rejects(ada.call("upload", { room: "general", size: 2 ** 30, sha256: file.sha256 }), ({ details }) => details.limit === String(25 << 20));
});

test("the outbox and a retry keep a message's files, and only the option names any", async (t) => {
  const { client, connect } = setUp(t);
  const [socket, timeline] = [await connect({ features: ["attachments"] }), client.timeline("r")];
  t.after(timeline.watch(() => {}));
  async function published(error) {
    await settle();
    const { params, refuse } = socket.commands.findLast(({ method }) => method === "publish");
    await refuse(error);
    return [params.body, params.attachments];
  }
  const body = { text: "hi", attachments: [FILE] };
  for (const [given, options, ids] of [["hi", { attachments: [FILE] }, [FILE.id]], [body, {}, undefined]]) {
    const id = await timeline.send(given, options);
    assert.deepEqual([client.pending[0].params.attachments, await published("muted")], [ids, [body, ids]]);
    await timeline.retry(id);
    assert.deepEqual(await published("muted"), [body, ids]);
  }
  await socket.cut();
  await connect();
  await assert.rejects(client.publish("r", "hi", { attachments: [FILE] }), { reason: "unsupported", code: 10007 });
});

test("an upload has its length and the signed headers, and is repeated only after a temporary failure", async (t) => {
  const [statuses, requests] = [[503, 200, 403], []];
  const client = await withStore(t, async (request, response) => {
    const { "content-length": length, "x-signed": signed, "content-type": type, authorization } = request.headers;
    requests.push([length, signed, type, authorization, String(await buffer(request))]);
    response.writeHead(statuses.shift()).end();
  });
  await upload(client, "r", new Blob(["abc"], { type: "text/html" }), { onProgress() {} });
  await assert.rejects(upload(client, "r", new Blob(["abc"], { type: "text/html" })), { reason: "transfer_failed", message: /status 403$/ });
  assert.deepEqual(requests, Array(3).fill(["3", "yes", undefined, undefined, "abc"]));
});

test("a transfer can be cancelled, and a download stops after the declared size", async (t) => {
  let controller;
  const client = await withStore(t, (request, response) => (controller ? controller.abort() : response.write("more than three, and no end")));
  await assert.rejects(download(client, "r", FILE), { reason: "attachment_mismatch" });
  for (const transfer of [(options) => upload(client, "r", randomBytes(9), options), (options) => download(client, "r", FILE, options)]) {
    controller = new AbortController();
    await assert.rejects(transfer({ signal: controller.signal }), { name: "AbortError" });
  }
});

test("a transfer outlasts an outage, and gets a fresh URL only when its own has expired", async (t) => {
  t.mock.method(Math, "random", () => 0.001);
  const statuses = [503, 503, 503, 503, 403, 200];
  const client = await withStore(t, (request, response) => response.writeHead(statuses.shift() ?? 503).end());
  const target = await client.call();
  let signed = 0;
  const cancelled = [];
  client.call = async (method, { attachment }) => (method === "upload_cancel" ? cancelled.push(attachment) : { ...target, attachment: `id ${++signed}` });
  assert.equal((await upload(client, "r", randomBytes(3))).id, "id 2");
  assert.deepEqual(cancelled, ["id 1"]);
  await assert.rejects(download(client, "r", FILE, { retryMs: 5 }), { reason: "transfer_failed", message: /status 503$/ });
});

/** Sends a picture with a preview to a new room, and counts the files that are read afterwards. */
async function sendPicture(t, room) {
  const ada = connect(t, "demo:ada");
  await ada.roomOpen(room);
  const file = await upload(ada, room, new Blob(["original"]), { width: 8, height: 6, preview: new Blob(["small"]) });
  const { seq } = await ada.publish(room, "look", { attachments: [file] });
  const { mock } = t.mock.method(globalThis, "fetch");
  return { ada, file, seq, reads: () => mock.calls.filter(({ arguments: [, { method }] }) => !method).length };
}

test("a forwarded picture is not transferred, and outlives its first message", async (t) => {
  const { ada, file, seq, reads } = await sendPicture(t, "first");
  const bob = connect(t, "demo:bob");
  const copy = await forward(bob, { room: "first", seq }, file, "general");
  await bob.publish("general", "see", { attachments: [copy] });
  await ada.erase("first", seq);
  assert.deepEqual([reads(), copy.width, copy.height], [0, 8, 6]);
  assert.equal(await (await download(bob, "general", copy)).text(), "original");
  assert.equal(await (await download(bob, "general", copy, { preview: true })).text(), "small");
});

test("a file that is forwarded to another shard outlives its first room", async (t) => {
  const sharded = await startDev("--shards", "2");
  t.after(() => sharded.stop());
  const ada = connect(t, "demo:ada", { url: sharded.url });
  const rooms = new Map();
  for (let number = 0; rooms.size < 2; number++) rooms.set((await ada.roomCreate(`r${number}`)).shard, `r${number}`);
  const [first, second] = rooms.values();

  const file = await upload(ada, first, new Blob(["original"]));
  const { seq } = await ada.publish(first, "look", { attachments: [file] });
  const copy = await forward(ada, { room: first, seq }, file, second, { onProgress: () => assert.fail("it is transferred") });
  await ada.publish(second, "see", { attachments: [copy] });
  await ada.roomDelete(first);
  assert.equal(await (await download(ada, second, copy)).text(), "original");
});

test("an encrypted room refuses a file with a name or a type, and takes ciphertext", async (t) => {
  const ada = connect(t, "demo:ada");
  await ada.call("room_create", { room: "secret", encrypted: true });

  for (const file of [new File(["secret"], "secrets.env"), new Blob(["secret"], { type: "text/plain" })]) {
    await assert.rejects(upload(ada, "secret", file), { reason: "room_encrypted" });
    assert.equal((await upload(ada, "general", file)).type, file.type || "application/octet-stream");
  }

  // This is how tigerchat-e2ee uploads, also in 0.1.2.
  await upload(ada, "secret", randomBytes(22), { type: "application/octet-stream" });
});

test("a cancelled upload and an aborted one cannot be published", async (t) => {
  const ada = connect(t, "demo:ada");
  const file = await upload(ada, "general", new Blob(["text"]));
  await cancelUpload(ada, "general", file);

  const ids = [file.id];
  const controller = new AbortController();
  const calls = [];
  const call = async (method, params) => {
    calls.push(ada.call(method, params));
    const reply = await calls.at(-1);
    if (method === "upload") ids.push(reply.attachment);
    controller.abort();
    return reply;
  };
  await assert.rejects(upload({ call }, "general", new Blob(["text"]), { signal: controller.signal }));
  // An aborted upload does not wait for its cancellation.
  await Promise.all(calls);

  assert.equal(ids.length, 2);
  for (const id of ids) await assert.rejects(ada.publish("general", "see", { attachments: [{ ...file, id }] }), { reason: "attachment_unknown" });
});

test("a forward transfers the file if the server cannot copy", async (t) => {
  const { ada, file, seq } = await sendPicture(t, "older");
  const older = { call: (method, params) => ada.call(method === "forward" ? "unknown" : method, params) };
  const copy = await forward(older, { room: "older", seq }, file, "general");
  await ada.publish("general", "see", { attachments: [copy] });
  assert.equal(await (await download(ada, "general", copy)).text(), "original");
});

test("a file is read once, and leaves the cache and open timelines when it is removed", async (t) => {
  const { ada, file, seq, reads } = await sendPicture(t, "removal");
  const bob = connect(t, "demo:bob");
  const timeline = bob.timeline("removal");
  const shows = (count) => new Promise((resolve) => t.after(timeline.watch(({ messages }) => messages[0]?.body.attachments.length === count && resolve())));
  await shows(1);
  for (let view = 0; view < 3; view++) await download(bob, "removal", file, { seq });
  assert.equal(reads(), 1);

  const copy = await forward(bob, { room: "removal", seq }, file, "general");
  await bob.publish("general", "see", { attachments: [copy] });
  await Promise.all([shows(0), removeAttachment(ada, "removal", seq, file.id)]);
  await download(bob, "general", copy);
  assert.equal(reads(), 2);
  for (const preview of [false, true]) await assert.rejects(download(bob, "removal", file, { seq, preview }), { reason: "attachment_unknown" });
});

test("the cache is bounded, and ends with its client", async (t) => {
  const { client } = setUp(t);
  const cache = cacheOf(client);
  const kept = () => ["a", "b", "c"].filter((sha256) => cache.get({ sha256, size: 25 << 20 }));
  for (const sha256 of ["a", "b", "a", "c"]) cache.put(sha256, { size: 25 << 20 }, {});
  assert.deepEqual(kept(), ["a", "c"]);
  await client.close();
  assert.deepEqual(kept(), []);
});

test("a message keeps the previews that fit among its ten files", () => {
  const { attachments } = withAttachments("hi", Array(7).fill({ ...FILE, preview: FILE }));
  assert.deepEqual([attachments.length, attachments.filter(({ preview }) => preview).length], [7, 3]);
});

test("a player can read ranges", async (t) => {
  const { ada, file, seq } = await sendPicture(t, "ranges");
  const url = await downloadUrl(ada, "ranges", file, { seq, lifetime: 3600 });
  const expected = { "1-3": [206, "bytes 1-3/8", "rig"], "6-": [206, "bytes 6-7/8", "al"], "-1": [206, "bytes 7-7/8", "l"], "8-9": [416, "bytes */8", ""], "x": [200, null, "original"] };
  for (const [range, answer] of Object.entries(expected)) {
    const response = await fetch(url, { headers: { range: `bytes=${range}` } });
    assert.deepEqual([response.status, response.headers.get("content-range"), await response.text()], answer);
  }
});

test("a search has the client's token and user, and the server's errors", async (t) => {
  const client = connect(t, "demo-server:backend", { as: "zoë" });
  const first = await search(client, { query: "cat", rooms: ["r"] });
  const second = await search(client, { query: "cat", cursor: first.cursor });
  assert.deepEqual([first.hits[0].text, second.hits[0].text, second.cursor], ["cat 1", "cat 2", undefined]);
  const [{ headers, body }] = service.requests;
  assert.deepEqual([headers.authorization, headers["tigerchat-as"], body], ["Bearer demo-server:backend", "zo%C3%AB", { query: "cat", rooms: ["r"], offsets: "utf-16" }]);
  await assert.rejects(search(client, { query: "refused" }), { name: "ServerError", reason: "malformed" });
  await client.close();
  await assert.rejects(search(client, { query: "cat" }), { reason: "closed" });
});

test("a search with an expired token is repeated with the next that the edge accepts", async (t) => {
  let count = 0;
  const { client, connect, advance } = setUp(t, { url: "wss://edge.test/chat", token: () => `t${++count}` });
  const socket = await connect({ expires_at: String(SERVER_TIME + 2000) });
  const expired = { error: { code: 10014, name: "token_expired" } };
  const fetch = t.mock.method(globalThis, "fetch", async (_url, { headers }) => Response.json(headers.Authorization === "Bearer t2" ? { hits: [] } : expired));
  await advance(1000);
  const outcome = watch(search(client, { query: "cat" }));
  await settle();
  await socket.take("refresh").reply({ user: "ada" });
  await advance(1000);
  assert.deepEqual([outcome, fetch.mock.calls.map(({ arguments: [url] }) => url)], [{ value: { hits: [] } }, Array(2).fill("https://edge.test/chat/v1/search")]);
});
