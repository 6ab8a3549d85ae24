// Measures messages in a room of 100 devices, and adding a member to one of 500. Prints medians.
// TIGERCHAT names a release binary. The two active devices have SQLite stores in the temporary folder.
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Client } from "tigerchat";
import { encryption } from "tigerchat-e2ee";
import { sqliteStore } from "tigerchat-e2ee/node";
import { startDev } from "../../../js/test/dev-server.js";

const [ROUNDS, MESSAGES] = [5, 30];
const [server, folder, clients] = [await startDev(), mkdtempSync(join(tmpdir(), "tigerchat-bench-")), []];
const median = (times) => times.toSorted((a, b) => a - b)[times.length >> 1];
const times = { "encrypt and store": [], "publish, with the server and a second transaction": [], "decrypt and store": [], "add a member": [] };
const [encrypting, publishing, decrypting, adding] = Object.values(times);

async function open(user, store, wrap = () => {}) {
  const client = new Client({ url: server.url, token: `demo:${user}` });
  clients.push(client);
  wrap(client);
  return encryption(client, { store });
}

async function timed(list, work) {
  const began = performance.now();
  await work(began);
  list.push(performance.now() - began);
}

try {
  const users = Array.from({ length: 499 }, (_, number) => `user${number}`);
  for (const user of users) {
    await open(user, { records: async () => ({}), apply: async () => {}, close: async () => {} });
    await clients.pop().close();
  }
  // A time runs from the device's input to the end of the transaction that follows it.
  let [sentAt, receivedAt] = [0, 0];
  const watch = (onCall, onReply) => (client) => {
    const call = client.call.bind(client);
    client.call = (method, ...rest) => (onCall(method), call(method, ...rest).finally(() => onReply(method)));
  };
  const ada = await open("ada", sqliteStore(join(folder, "ada")), watch((method) => method === "publish" && (sentAt = performance.now()), () => {}));
  const bob = await open("bob", sqliteStore(join(folder, "bob")), watch(() => {}, (method) => method === "history" && (receivedAt = performance.now())));
  await ada.createRoom("hundred", { members: ["bob", ...users.slice(0, 98)] });
  for (let count = 0; count < ROUNDS * MESSAGES; count++) {
    await timed(publishing, (began) => ada.publish("hundred", { text: "x".repeat(100) }).then(() => encrypting.push(sentAt - began)));
    await bob.sync("hundred");
    decrypting.push(performance.now() - receivedAt);
  }

  await ada.createRoom("large");
  for (const user of users.slice(ROUNDS)) await clients[0].memberSet("large", user);
  await timed((times["first message to 495 devices, once"] = []), () => ada.publish("large", "hi"));
  for (const user of users.slice(0, ROUNDS)) await timed(adding, () => ada.addMember("large", user));
  for (const [name, list] of Object.entries(times)) console.log(`${name}: ${median(list).toFixed(1)} ms`);
} finally {
  await Promise.all(clients.map((client) => client.close()));
  await server.stop();
  rmSync(folder, { recursive: true });
}
