// The views against a backend that impersonates a user, and against a server that alters its replies.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Kind } from "tigerchat";
import { nodeSocket } from "../../../js/dist/node/socket.js";
import { IndependentClient } from "./independent/client.js";
import { bodies, connect, device, names, pair, until } from "./support.js";

const parse = (text) => text.split("\n").filter(Boolean).map((line) => JSON.parse(line));
const isReady = ({ status }) => status === "ready";
const marks = ({ messages }) => messages.map(({ body, approved }) => [body, approved]);

/** Like `pair`. bob's server passes each reply to `server.alter`, with the command that it answers. */
async function pairWithDishonestServer(t) {
  const server = { alter() {} };
  function socket(url, subprotocol, events) {
    const commands = new Map();
    function message(text) {
      const frames = parse(text);
      for (const frame of frames) server.alter(frame, commands.get(frame.id));
      events.message(frames.map((frame) => JSON.stringify(frame)).join("\n"));
    }
    const inner = nodeSocket()(url, subprotocol, { ...events, message });
    function send(text) {
      for (const command of parse(text)) commands.set(command.id, command);
      inner.send(text);
    }
    return { send, close: () => inner.close() };
  }

  const [room, ...users] = names("room", "ada", "bob");
  const ada = await device(t, users[0]);
  const bob = await device(t, users[1], { clientOptions: { socket, recentViews: 0 } });
  await ada.createRoom(room, { members: [bob.user] });
  return { room, ada, bob, server };
}

/** Alters the messages of the pages that views read. The device reads other pages. */
const inCurrentPages = (alter) => (reply, command) => reply.history && command.history.current && alter(reply.history.messages);

test("a message and an edit under another identity are not approved until the application confirms it", async (t) => {
  const { room, ada, bob } = await pair(t);
  await ada.publish(room, "genuine");
  const { seq } = await ada.publish(room, "original");
  const number = await bob.safetyNumber(ada.user);

  const impostor = await new IndependentClient(connect(t, `demo:${ada.user}`), ada.user, room).register();
  await impostor.publish("forged");
  await impostor.edit(seq, "rewritten");
  const { device: id, identity } = (await bob.devices(ada.user)).find(({ device }) => device !== ada.device);
  await bob.sync(room);
  await impostor.client.call("device_remove", { device: id });
  assert.equal(await bob.safetyNumber(ada.user), number);
  assert.notEqual(await bob.safetyNumber(ada.user, identity), number);

  for (const secure of [ada, bob]) {
    const page = await secure.history(room, { current: true, consistency: "linearizable" });
    assert.deepEqual(marks(page), [["genuine", true], ["rewritten", false], ["forged", false]]);
    assert.equal(page.messages[1].identity, identity);
    assert.deepEqual(await secure.pendingIdentities(), [{ user: ada.user, identity, trust: "pending" }]);
  }

  const timeline = bob.timeline(room);
  const inbox = bob.inbox();
  await until(t, timeline, ({ messages }) => messages[2]?.approved === false);
  await until(t, inbox, ({ rooms }) => rooms[0]?.last?.approved === false);
  await assert.rejects(bob.confirmIdentity(ada.user, "00"), { code: 20040 });
  await bob.confirmIdentity(ada.user, identity);
  await until(t, timeline, ({ messages }) => messages.every(({ approved }) => approved));
  await until(t, inbox, ({ rooms }) => rooms[0].last?.approved);

  await bob.rejectIdentity(ada.user, identity);
  assert.deepEqual((await bob.localHistory(room)).map(({ approved }) => approved), [true, true, false, false]);
  assert.deepEqual((await bob.identities(ada.user)).map(({ trust }) => trust), ["replaced", "rejected"]);
});

test("the views of a pinned room show no text of the server", async (t) => {
  const { room, ada, bob, server } = await pairWithDishonestServer(t);
  await ada.publish(room, "genuine");
  await bob.sync(room);

  server.alter = ({ rooms }) => rooms?.rooms.forEach((item) => Object.assign(item, { encrypted: false, last: { ...item.last, body: "planted" } }));
  const { rooms } = await until(t, bob.inbox(), ({ rooms }) => rooms[0]?.last);
  assert.equal(rooms[0].last.body, "genuine");

  server.alter = inCurrentPages((messages) => {
    messages[0].forwarded_by = "planted";
    messages.unshift({ ...messages[0], seq: "1", time: "1", kind: Kind.member, body: { text: "planted" }, approved: true });
  });
  for (const shown of [await bob.history(room, { current: true }), await until(t, bob.timeline(room), isReady)]) {
    assert.deepEqual(marks(shown), [["genuine", true]]);
    assert.equal(shown.messages[0].forwarded_by, undefined);
  }
});

test("the server cannot show an edited reply under another question", async (t) => {
  const { room, ada, bob, server } = await pairWithDishonestServer(t);
  const asked = await bob.publish(room, "tea?");
  const other = await bob.publish(room, "sell?");
  const { seq } = await ada.publish(room, "yes", { parent: asked.seq });
  await ada.edit(room, seq, "yes!");
  assert.deepEqual(await bodies(bob, room), ["tea?", "sell?", "yes!"]);
  const { messages: replies } = await bob.client.history(room, { current: true, thread: asked.seq });

  for (const parent of [other.seq, undefined]) {
    server.alter = inCurrentPages((messages) => (messages.at(-1).parent = parent));
    assert.deepEqual(await bodies(bob, room), ["tea?", "sell?", "invalid"]);
  }

  server.alter = inCurrentPages((messages) => messages.push(...replies));
  assert.deepEqual(marks(await bob.history(room, { current: true, thread: other.seq })), []);
  assert.deepEqual(marks(await until(t, bob.timeline(room, { thread: other.seq }), isReady)), []);
});
