// Encrypted attachments. The Rust crate's tests read the same vector.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { attachmentsOf, download, upload } from "tigerchat/attachments";
import { pair, until } from "./support.js";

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
