// Measures the time and the peak memory of moving messages of 100 characters to a new device, by each of the three ways.
// Usage: TIGERCHAT=BINARY node scripts/bench-history.js [MESSAGES]. Each side of a transfer is a process with a SQLite store.
//
// Sending through MLS would take far longer than the transfers. So the entries have random bytes in place of an MLS message,
// which a transfer only hashes, and the first store is given a text for each.
import assert from "node:assert/strict";
import { fork } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { createReadStream, createWriteStream, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pipeline } from "node:stream/promises";
import { Client } from "tigerchat";
import { encryption } from "tigerchat-e2ee";
import { sqliteStore } from "tigerchat-e2ee/node";
import { startDev } from "../../../js/test/dev-server.js";

const ROOMS = Array.from({ length: 10 }, (_, number) => `room${number}`);
const MLS_BYTES = 400;
const IN_FLIGHT = 100;

/** In this order, no new device finds a backup before its own turn. */
const STEPS = {
  "start, without a transfer": { store: "old", run: () => {} },
  "archive, export": { store: "old", run: (secure, { folder }) => pipeline(secure.streamArchive(), createWriteStream(join(folder, "archive"))) },
  "archive, import": { store: "imported", run: (secure, { folder }) => secure.importArchive(createReadStream(join(folder, "archive"))) },
  "link, send": { store: "old", run: (secure, { code }) => secure.linkDevice(code).then(() => secure.syncHistory()) },
  "link, receive": { store: "linked", run: (secure) => secure.syncHistory() },
  "backup, upload": { store: "old", run: (secure) => secure.enableBackup().then(() => secure.syncHistory()) },
  "backup, restore": { store: "restored", run: (secure) => secure.syncHistory() },
};

async function measure(setup) {
  const { name, url, folder, recoveryKey, count } = setup;
  const { store, run } = STEPS[name];
  const client = new Client({ url, token: "demo:ada" });
  const identity = store === "linked" ? { onLinkCode() {} } : { recoveryKey };

  const began = performance.now();
  const secure = await encryption(client, { store: sqliteStore(join(folder, store)), resend: false, ...identity });
  await run(secure, setup);
  console.log(`${name}: ${((performance.now() - began) / 1000).toFixed(1)} s, ${Math.round(process.resourceUsage().maxRSS / 1024)} MiB`);

  for (const room of ROOMS) assert.equal((await secure.localHistory(room)).filter((text) => text.body).length, count / ROOMS.length);
  await secure.close();
  await client.close();
}

/** Fills the rooms and the old device's store, and gives the recovery key. */
async function fill(client, folder, count) {
  const store = sqliteStore(join(folder, "old"));
  const readable = { body: JSON.stringify({ text: "x".repeat(100) }), unreadable: null, identity: "0".repeat(64) };
  const apply = (writes) => store.apply(writes.map((write) => (write.text ? { ...write, text: { ...write.text, ...readable } } : write)));
  const secure = await encryption(client, { store: { ...store, apply }, resend: false });

  for (const room of ROOMS) {
    await secure.createRoom(room);
    const { basis } = await client.call("room_info", { room });
    const publish = () => client.call("publish", { room, basis, body: { basis, mls: randomBytes(MLS_BYTES).toString("base64") } });
    for (let sent = 0; sent < count / ROOMS.length; sent += IN_FLIGHT) await Promise.all(Array.from({ length: IN_FLIGHT }, publish));
    await secure.sync(room);
  }
  await secure.close();
  return secure.recoveryKey;
}

async function linkCode(client, folder) {
  const waiting = new AbortController();
  const options = { store: sqliteStore(join(folder, "linked")), signal: waiting.signal, onLinkCode: (code) => waiting.abort(code) };
  await assert.rejects(encryption(client, options));
  return waiting.signal.reason;
}

async function main(count) {
  assert.equal(count % (ROOMS.length * IN_FLIGHT), 0, "the number of messages must be a multiple of 1,000");
  const { url, stop } = await startDev();
  const folder = mkdtempSync(join(tmpdir(), "tigerchat-bench-"));
  const client = new Client({ url, token: "demo:ada" });
  try {
    const setup = { url, folder, count, recoveryKey: await fill(client, folder, count), code: await linkCode(client, folder) };
    for (const name of Object.keys(STEPS)) {
      const child = fork(import.meta.filename);
      child.send({ ...setup, name });
      assert.equal((await once(child, "exit"))[0], 0);
    }
  } finally {
    await client.close();
    await stop();
    rmSync(folder, { recursive: true });
  }
}

if (process.send) await measure((await once(process, "message"))[0]);
else await main(Number(process.argv[2] ?? 100_000));
