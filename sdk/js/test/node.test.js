// The file store and the WebSocket for Node.js.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { appendFile, mkdtemp, readFile, rm, stat, writeFile } from "node:fs/promises";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { fileStore, nodeSocket } from "tigerchat";
import { encodeFrame, FrameReader } from "../dist/node/frames.js";

const entry = (id) => ({ id, method: "publish", params: { room: "r", body: id } });

async function temporaryPath(t) {
  const folder = await mkdtemp(join(tmpdir(), "tigerchat-outbox-"));
  t.after(() => rm(folder, { recursive: true }));
  return join(folder, "outbox");
}

async function session(path, work) {
  const store = fileStore(path);
  try {
    const entries = await store.load();
    await work?.(store);
    return entries;
  } finally {
    await store.close();
  }
}

test("a file keeps entries, keys and their order, also after a torn write", async (t) => {
  const path = await temporaryPath(t);
  await session(path, (store) => Promise.all([...["c", "b", "a"].map((id) => store.add(entry(id))), store.swapKey("c", undefined, "k"), store.remove("b")]));
  await appendFile(path, '{"add":{"id":"torn');
  await session(path, (store) => store.add(entry("d")));
  assert.deepEqual(await session(path), [{ ...entry("c"), key: "k" }, entry("a"), entry("d")]);
  assert.equal((await stat(path)).mode & 0o777, 0o600);
});

test("a file is compacted", async (t) => {
  const path = await temporaryPath(t);
  await session(path, async (store) => {
    await store.add(entry("first"));
    await Promise.all(Array.from({ length: 3000 }, (_, id) => [store.add(entry(`${id}`)), store.remove(`${id}`)]).flat());
    await store.add(entry("last"));
  });
  assert.ok((await stat(path)).size < 500);
  assert.deepEqual(await session(path), [entry("first"), entry("last")]);
});

test("a foreign or damaged file is refused and left as it is", async (t) => {
  const path = await temporaryPath(t);
  for (const [text, cause] of [["my notes", /not an outbox file/], ['{"tigerchat_outbox":1}\n{"add"\n{"remove":"a"}\n', /line 2 .* damaged/]]) {
    await writeFile(path, text);
    await assert.rejects(session(path), cause);
    assert.equal(await readFile(path, "utf8"), text);
  }
});

test("a file has one client at a time, and a dead one's lock is taken over", async (t) => {
  const path = await temporaryPath(t);
  await session(path, () => assert.rejects(session(path), /held by another client/));
  await writeFile(`${path}.lock`, String(process.ppid));
  await assert.rejects(session(path), /held by process/);
  await writeFile(`${path}.lock`, String(spawnSync("true").pid));
  assert.deepEqual(await session(path), []);
});

test("frames of every size are read however they are split, with a ping between fragments", () => {
  const [medium, large] = [Buffer.alloc(126, "m"), Buffer.alloc(65536, "l")];
  const bytes = Buffer.concat([[0x01, 1, 0x61], [0x89, 0], [0x80, 1, 0x62], [0x81, 126, 0, 126], medium, [0x81, 127, 0, 0, 0, 0, 0, 1, 0, 0], large].map((part) => Buffer.from(part)));
  for (const step of [1, 3, 1000, bytes.length]) {
    const [reader, frames] = [new FrameReader(), []];
    for (let at = 0; at < bytes.length; at += step) frames.push(...reader.read(bytes.subarray(at, at + step)));
    assert.deepEqual(frames.map(({ opcode, payload }) => [opcode, String(payload)]), [[9, ""], [1, "ab"], [1, String(medium)], [1, String(large)]]);
  }
});

test("frames that break the protocol or are too large are refused", () => {
  for (const bytes of [[0x80, 0], [0xc1, 0], [0x81, 0x80], [0x09, 0], [0x81, 127, 0, 0, 0, 1, 0, 0, 0, 0]]) {
    assert.throws(() => [...new FrameReader().read(Buffer.from(bytes))], /WebSocket/);
  }
});

test("a sent frame has the shortest length and a mask", () => {
  for (const [size, header] of [[125, [0x81, 0xfd]], [126, [0x81, 0xfe, 0, 126]], [65536, [0x81, 0xff, 0, 0, 0, 0, 0, 1, 0, 0]]]) {
    const frame = encodeFrame(1, "x".repeat(size));
    assert.deepEqual([...frame.subarray(0, header.length)], header);
    assert.equal(String(frame.subarray(header.length + 4).map((byte, at) => byte ^ frame[header.length + (at % 4)])), "x".repeat(size));
  }
});

test("a server that is no WebSocket server is named as the cause", async (t) => {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close());
  for (const [answer, cause] of [
    ["403 Forbidden\r\nContent-Length: 0", /status 403/],
    ["101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: wrong", /handshake/],
  ]) {
    server.once("upgrade", (_request, stream) => stream.end(`HTTP/1.1 ${answer}\r\n\r\n`));
    const error = await new Promise((resolve) => nodeSocket()(`ws://127.0.0.1:${server.address().port}/`, "p", { close: (_code, error) => resolve(error) }));
    assert.match(error.message, cause);
  }
});
