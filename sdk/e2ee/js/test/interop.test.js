// The package against a client on another MLS library, written from the documentation.
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Kind } from "tigerchat";
import { IndependentClient } from "./independent/client.js";
import * as format from "./independent/format.js";
import { keyPackage } from "./independent/group.js";
import { bodies, connect, device, names, pair } from "./support.js";

const { Handshake, fromHex, hex } = format;
const independent = (t, user, room) => new IndependentClient(connect(t, `demo:${user}`), user, room).register();

/** The room's handshakes in words. They show whether a device has recovered from a commit that it should have followed. */
async function handshakes({ client, room }) {
  const { messages } = await client.call("history", { room, limit: 200, consistency: "linearizable" });
  const all = messages.filter(({ kind }) => kind === Kind.handshake).map(({ body }) => format.fromBase64(body.data));
  const isNewGroup = (data) => data[0] === Handshake.commit && format.decodePayload(data, all).commit.length === 0;
  return all.map((data) => (isNewGroup(data) ? "group" : Object.keys(Handshake).find((name) => Handshake[name] === data[0])));
}

const withoutCommits = (types) => types.filter((type) => type !== "commit");

test("the independent format code reproduces every vector", () => {
  const { binding, commit, group, identity, safety_number, ...unchecked } = JSON.parse(readFileSync(new URL("../../vectors.json", import.meta.url)));
  assert.deepEqual(unchecked, {});
  assert.equal(format.entryKey(binding.idempotency_key), binding.key);
  assert.equal(hex(format.authenticatedData(binding)), binding.authenticated_data);
  assert.equal(hex(format.groupId(group)), group.id);
  assert.equal(format.safetyNumber(safety_number.users), safety_number.number);

  const payload = { basis: String(commit.basis), cluster: Buffer.from(commit.cluster) };
  for (const name of ["check", "commit", "welcome"]) payload[name] = fromHex(commit[name]);
  const data = commit.handshakes.map(fromHex);
  assert.deepEqual(format.encodePayload(payload, commit.part_bytes), data);
  assert.deepEqual(format.decodePayload(data.at(-1), data.slice(0, -1)), payload);

  const { user, secret, device_seed, ...expected } = identity;
  const [signer, { publicKey }] = [format.identity(fromHex(secret)), format.keyPair(fromHex(device_seed))];
  const computed = {
    credential: hex(format.credential(format.certificate(signer, user, publicKey), user)),
    device: hex(format.deviceId(publicKey)),
    identity_key: hex(signer.publicKey),
    recovery_key: format.recoveryKey(user, fromHex(secret)),
    revocation: hex(format.revocation(signer, user, format.deviceId(publicKey))),
  };
  assert.deepEqual(computed, expected);
});

test("a welcomed independent client exchanges messages, replies, edits and commits", async (t) => {
  const [room, ...users] = names("room", "ada", "bob", "ivy");
  const [ada, bob, ivy] = await Promise.all([device(t, users[0]), device(t, users[1]), independent(t, users[2], room)]);
  await ada.createRoom(room, { members: [ivy.user] });
  const first = await ada.publish(room, "from ada");
  const second = await ivy.publish({ text: "grüße" });
  assert.deepEqual(await bodies(ada, room), ["from ada", { text: "grüße" }]);
  await ada.publish(room, "ada replies", { parent: second.seq });
  await ada.edit(room, first.seq, "ada edits");
  await ivy.publish("ivy replies", { parent: first.seq });
  await ivy.edit(second.seq, "ivy edits");
  assert.deepEqual(await bodies(ada, room), ["ada edits", "ivy edits", "ada replies", "ivy replies"]);
  assert.deepEqual(ivy.received, [
    { kind: Kind.message, parent: undefined, author: ada.user, body: "from ada" },
    { kind: Kind.message, parent: second.seq, author: ada.user, body: "ada replies" },
    { kind: Kind.edit, parent: first.seq, author: ada.user, body: "ada edits" },
  ]);

  async function exchange(text, devices) {
    for (const sender of devices) await sender.publish(room, text);
    await ivy.publish(`${text}, too`);
    assert.deepEqual(ivy.readers, [...devices, ivy].map(({ user }) => user));
    assert.equal(ivy.received.filter(({ body }) => body === text).length, devices.length);
    for (const reader of devices) assert.equal((await bodies(reader, room)).at(-1), `${text}, too`);
  }
  await ada.addMember(room, bob.user);
  await exchange("added", [ada, bob]);
  await ivy.commit();
  await exchange("updated", [ada, bob]);
  await ada.removeMember(room, bob.user);
  await exchange("removed", [ada]);
  assert.deepEqual(withoutCommits(await handshakes(ivy)), ["group"]);
});

test("an independent client creates the group, with a payload in several parts", async (t) => {
  const [room, ...users] = names("room", "ada", "ivy");
  const [ada, ivy] = await Promise.all([device(t, users[0]), independent(t, users[1], room)]);
  await ivy.client.call("room_create", { room, encrypted: true, members: [ada.user] });
  await ivy.reconcile({ partBytes: 400 });
  await ivy.publish("welcome");
  await ada.publish(room, "thanks");
  await ivy.sync();
  assert.deepEqual(await bodies(ada, room), ["welcome", "thanks"]);
  assert.deepEqual(ivy.received.map(({ body }) => body), ["thanks"]);
  assert.match(withoutCommits(await handshakes(ivy)).join(" "), /^(part ){2,}group$/);
});

for (const withWelcome of [true, false]) {
  test(`a commit that adds an invalid certificate ${withWelcome ? "with" : "without"} a Welcome does not block the room`, async (t) => {
    const { room, ada, bob } = await pair(t);
    const ivy = await independent(t, ...names("ivy"), room);
    await ada.addMember(room, ivy.user);
    await ada.publish(room, "before");

    const keys = format.keyPair(randomBytes(32));
    const certificate = format.certificate(ivy.identity, "another user", keys.publicKey);
    const { bytes } = await keyPackage(format.credential(certificate, ivy.user), keys);
    await ivy.commit({ add: [bytes], withWelcome });
    await ada.publish(room, "after");
    assert.deepEqual(await bodies(bob, room), ["before", "after"]);

    // A Welcome makes the devices stale, and the sender starts a new group. Without one, they ignore the payload.
    assert.match(withoutCommits(await handshakes(ivy)).join(" "), withWelcome ? /^group (join )+group/ : /^group$/);
    if (withWelcome) {
      await ivy.sync();
      assert.equal(ivy.received.at(-1).body, "after");
      assert.deepEqual(ivy.readers, [ada.user, bob.user, ivy.user]);
    } else {
      await assert.rejects(ivy.sync(), { name: "CryptoError" }, "The invalid commit's epoch must not be in use");
    }
  });
}
