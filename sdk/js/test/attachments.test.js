// Attachments and search, against a real cluster and against stores that misbehave.
import assert from "node:assert/strict";
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { buffer } from "node:stream/consumers";
import { after, test } from "node:test";
import { Client } from "tigerchat";
import { attachmentsOf, download, downloadUrl, upload, withAttachments } from "tigerchat/attachments";
import { search } from "tigerchat/search";
import { Admin } from "tigerchat/server";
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
