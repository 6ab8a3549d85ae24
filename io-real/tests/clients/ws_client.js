// A client on the `ws` package. It joins a room, publishes, and prints what came back.
import { on, once } from "node:events";
import { readFileSync } from "node:fs";
import WebSocket from "ws";

const { url, token, ca } = JSON.parse(readFileSync(0, "utf8"));
const options = { headers: { Authorization: `Bearer ${token}` }, ca: ca && readFileSync(ca) };
const socket = new WebSocket(url, ["other", "tigerchat.v1.json"], options);
const frames = on(socket, "message");
await once(socket, "open");

async function until(find) {
  for (;;) {
    const found = find(JSON.parse((await frames.next()).value[0]));
    if (found) return found;
  }
}

socket.send(JSON.stringify({ id: 1, room_open: { room: "node" } }));
socket.send(JSON.stringify({ id: 2, subscribe: { room: "node" } }));
await until((frame) => frame.push?.live);
const publish = JSON.stringify({ id: Date.now(), publish: { room: "node", body: { text: "héllo 🐯" } } });
socket.send(publish.slice(0, 20), { fin: false });
socket.ping("between fragments");
socket.send(publish.slice(20));
const [[pong], { body }] = await Promise.all([once(socket, "pong"), until((frame) => frame.push?.event)]);
socket.close(4321);
const [code] = await once(socket, "close");
console.log(JSON.stringify({ protocol: socket.protocol, pong: String(pong), body, code }));
