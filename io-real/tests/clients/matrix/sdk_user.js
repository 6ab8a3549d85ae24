// An SDK user who writes to a room until the standard input ends, and edits and erases some of it. Prints what she wrote.
import { once } from "node:events";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "../../../../sdk/js/dist/node/index.js";

const EVERY_MS = 300;

const input = createInterface({ input: process.stdin });
const { urls, token, room } = JSON.parse((await once(input, "line"))[0]);
let isRunning = true;
input.on("close", () => (isRunning = false));

const chat = new Client({ url: urls, token });
const written = [];
for (let count = 0; isRunning; count++) {
  const { seq } = await chat.publish(room, { text: `ada ${count}` });
  await sleep(EVERY_MS);
  if (count % 3 === 1) await chat.edit(room, seq, { text: `ada ${count} edited` });
  if (count % 4 === 1) await chat.erase(room, seq);
  else written.push(`ada ${count}${count % 3 === 1 ? " edited" : ""}`);
}
await chat.close();
console.log(JSON.stringify(written));
