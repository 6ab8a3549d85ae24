// Encrypted attachments. The Rust crate's tests read the same vector.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { attachmentsOf, download, removeAttachment, upload } from "tigerchat/attachments";
import { bodies, names, pair, until } from "./support.js";

const { text, key, stored } = JSON.parse(readFileSync(new URL("../../tests/golden/attachment-1.json", import.meta.url)));

test("a member reads a file and the vector, and the server sees no name, type or key", async (t) => {
  const { room, ada, bob } = await pair(t);
  const calls = [ada, bob].map(({ client }) => t.mock.method(client, "call").mock);
  const file = new File([text], "okapi.svg", { type: "image/svg+xml" });
  const [own, again, plain] = await Promise.all([ada.upload(room, file), ada.upload(room, file), upload(ada.client, room, Buffer.from(stored, "hex"))]);
  assert.deepEqual([own.name, own.type, own.size, own.key === again.key], ["okapi.svg", "image/svg+xml", plain.size, false]);
  await assert.rejects(ada.publish(room, "", { attachments: [plain] }), { reason: "invalid_argument" });
  await ada.timeline(room).send("two files", { attachments: [own, { ...plain, key }] });

  const { messages: [{ seq, body }] } = await until(t, bob.timeline(room), ({ messages }) => messages.length > 0);
  assert.deepEqual(attachmentsOf(body), [own, { ...plain, key }]);
  for (const item of attachmentsOf(body)) {
    const blob = await bob.download(room, item, { seq });
    assert.deepEqual([await blob.text(), blob.type], [text, "application/octet-stream"]);
  }
  for (const other of [key, undefined]) await assert.rejects(bob.download(room, { ...own, key: other }, { seq }), { reason: "attachment_mismatch" });
  assert.doesNotMatch(await (await download(bob.client, room, { ...own, key: undefined }, { seq })).text(), /encrypted once/);
  const sent = JSON.stringify(calls.flatMap((mock) => mock.calls.map((call) => call.arguments)));
  assert.deepEqual([own.id, "okapi", "image/svg", own.key].map((part) => sent.includes(part)), [true, false, false, false]);
  await ada.erase(room, seq);
  await assert.rejects(ada.download(room, own, { seq }), { reason: "attachment_unknown" });
});

test("a preview is encrypted under a key of its own", async (t) => {
  const { room, ada, bob } = await pair(t);
  const file = await ada.upload(room, new Blob(["original"]), { preview: new Blob(["small"]) });
  const plain = { ...file.preview, key: undefined };
  assert.notEqual(file.preview.key, file.key);
  await assert.rejects(ada.publish(room, "", { attachments: [{ ...file, preview: plain }] }), { reason: "invalid_argument" });

  const { seq } = await ada.publish(room, "look", { attachments: [file] });
  assert.equal(await (await bob.download(room, file, { seq, preview: true })).text(), "small");
  assert.doesNotMatch(await (await download(bob.client, room, plain, { seq })).text(), /small/);
});

test("a file is forwarded between encrypted and plain rooms", async (t) => {
  const { room, ada, bob } = await pair(t);
  const [open] = names("open");
  await bob.client.roomCreate(open);
  const file = await ada.upload(room, new File(["plan"], "plan.txt"), { preview: new Blob(["small"]) });
  const from = { room, seq: (await ada.publish(room, "", { attachments: [file] })).seq };
  await bob.sync(room);
  await assert.rejects(bob.forward(from, file, room, { plain: true }), { reason: "invalid_argument" });

  const plain = await bob.forward(from, file, open, { plain: true });
  const shared = { room: open, seq: (await bob.client.publish(open, "", { attachments: [plain] })).seq };
  assert.equal(await (await download(bob.client, open, plain)).text(), "plan");

  for (const copy of [await bob.forward(from, file, room), await bob.forward(shared, plain, room)]) {
    await bob.publish(room, "", { attachments: [copy] });
    assert.notEqual(copy.key, file.key);
    assert.equal(copy.name, "plan.txt");
    assert.equal(await (await ada.download(room, copy)).text(), "plan");
    assert.equal(await (await ada.download(room, copy, { preview: true })).text(), "small");
  }
});

test("only its author removes a file, and its preview goes with it", async (t) => {
  const { room, ada, bob } = await pair(t);
  const files = await Promise.all([1, 2, 3].map(() => bob.upload(room, new Blob(["file"]), { preview: new Blob(["small"]) })));
  const [kept, ...removed] = files;
  const { seq } = await bob.publish(room, "look", { attachments: files });

  const { basis } = await bob.client.roomInfo(room);
  const params = { room, seq, attachment: kept.id, basis, data: "AAAA" };
  await assert.rejects(ada.removeAttachment(room, seq, kept.id), { reason: "invalid_argument" });
  await assert.rejects(ada.client.call("attachment_remove", params), { reason: "forbidden" });
  await assert.rejects(bob.client.call("attachment_remove", { ...params, basis: 1 }), { reason: "basis_stale" });
  await assert.rejects(removeAttachment(bob.client, room, seq, kept.id), { reason: "room_encrypted" });

  await Promise.all(removed.map(({ id }) => bob.removeAttachment(room, seq, id)));
  for (const reader of [ada, bob]) assert.deepEqual(await bodies(reader, room), [{ text: "look", attachments: [kept] }]);
  for (const preview of [false, true]) await assert.rejects(ada.download(room, removed[0], { preview }), { reason: "attachment_unknown" });
  assert.equal(await (await ada.download(room, kept)).text(), "file");
});
