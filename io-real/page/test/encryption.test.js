// Encrypted rooms in the chat page, with the package that `sdk/e2ee/check` builds.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { failOver } from "../../../sdk/js/test/dev-server.js";
import { button, message, open, picture, profile, send, site, texts, type, useTool } from "./browser.js";
import { give, png, uploaded, widthOf } from "./files.js";
import { startSite } from "./site.js";

const PACKAGE = fileURLToPath(new URL("../../../sdk/e2ee/js", import.meta.url));
/** Every text has this word. The title, which is not hidden, shows that each search would find it. */
const [SECRET, TITLE] = ["okapi", "visible title"];

async function startWatchedSite(t) {
  const [folder, deliveries, frames] = [mkdtempSync(join(tmpdir(), "tigerchat-page-")), [], []];
  const receiver = createServer(async (request, response) => {
    // The server may stop during a delivery.
    deliveries.push(await text(request).catch(() => ""));
    response.end();
    if (deliveries.at(-1).includes(TITLE)) receiver.emit("title");
  });
  await once(receiver.listen(0, "127.0.0.1"), "listening");
  const webhook = ["--webhook", `http://127.0.0.1:${receiver.address().port}/`, "--webhook-secret", join(folder, "secret")];
  const own = await startSite("--dir", join(folder, "data"), "--encryption", PACKAGE, ...webhook);
  t.after(async () => {
    await own.stop();
    receiver.close();
    rmSync(folder, { recursive: true });
  });
  async function device(name, room) {
    const context = await profile(t);
    const record = (socket) => ["framesent", "framereceived"].forEach((event) => socket.on(event, ({ payload }) => frames.push(payload)));
    context.on("page", (page) => page.on("websocket", record));
    return open(context, name, room, own);
  }
  async function allThatTheServerSaw(room) {
    await Promise.all([once(receiver, "title"), own.rpc("backend", "room_update", { room, title: TITLE }, "demo-server")]);
    const changes = JSON.stringify(await own.rpc("backend", "changes", {}, "demo-server"));
    await own.stop();
    // `dev` does not encrypt its files.
    const files = readdirSync(join(folder, "data")).filter((name) => name.endsWith(".tigerchat")).map((name) => join(folder, "data", name));
    const exports = files.map((file) => execFileSync(process.env.TIGERCHAT, ["export", "--file", file, "--room", room], { stdio: "pipe" }));
    return { changes, frames: frames.join(), webhooks: deliveries.join(), exports: exports.join(), files: Buffer.concat(files.map((file) => readFileSync(file))) };
  }
  const storedFiles = () => readdirSync(join(folder, "data/attachments")).map((name) => readFileSync(join(folder, "data/attachments", name)));
  return { own, device, storedFiles, allThatTheServerSaw };
}

async function link(old, added) {
  const code = await added.locator("#link-code").getByText(/-/).textContent();
  await picture(added, "link-code");
  await button(old, "Encryption").click();
  await old.getByLabel("Link code").fill(code);
  await button(old, "Link device").click();
  await button(added, "Encryption").waitFor();
  return added;
}

async function sendToAll(sender, words, readers) {
  await type(sender, `${SECRET} ${words}`);
  for (const page of readers) await message(page, words).waitFor();
}

test("two users with two devices each chat across a failover, a reload and a removal", async (t) => {
  const { own, device, storedFiles, allThatTheServerSaw } = await startWatchedSite(t);
  await own.rpc("ada", "room_create", { room: "first", members: ["bob"], encrypted: true });
  const [ada, bob] = await Promise.all([device("ada", "first"), device("bob", "first")]);
  for (const page of [ada, bob]) await button(page, "Encryption").waitFor();
  await button(ada, "Join or create a room").click();
  const dialog = ada.getByRole("dialog");
  await dialog.getByLabel(/^Name/).fill("vault");
  await dialog.getByLabel("Create it as a private room").check();
  await dialog.getByLabel(/^Members/).fill("bob");
  await dialog.getByLabel("Encrypt it end to end").check();
  await button(ada, "Continue").click();
  await ada.locator("h1").getByText("vault").waitFor();
  await button(bob, /^vault/).click();
  await give(ada, "paste", `${SECRET}.png`, "image/png", await png(ada, 200));
  await uploaded(ada, 1);
  await sendToAll(ada, "early", [ada, bob]);
  assert.equal(await widthOf(message(bob, "early")), 200);
  assert.deepEqual(storedFiles().map((bytes) => bytes.includes("IHDR")), [false]);

  const all = [ada, bob, await link(ada, await device("ada", "vault")), await link(bob, await device("bob", "vault"))];
  await sendToAll(all[3], "linked", all);
  await failOver(own.url.slice(0, -1), () => sendToAll(all[2], "in a failover", all));
  await bob.reload();
  await message(bob, "in a failover").waitFor();
  await sendToAll(bob, "reloaded", all);
  const expected = ["early", "linked", "in a failover", "reloaded"].map((words) => `${SECRET} ${words}`);
  await message(all[3], "early").waitFor();
  for (const page of [bob, all[3]]) assert.deepEqual(await texts(page), expected);

  await own.rpc("ada", "member_remove", { room: "vault", user: "bob" });
  for (const page of [bob, all[3]]) await page.getByText("You are not a member of this room").waitFor();
  await sendToAll(ada, "alone", [ada, all[2]]);
  await button(ada, "Encryption").click();
  await ada.getByText(/"mls":"/).waitFor();
  await picture(ada, "stored");
  for (const [place, content] of Object.entries(await allThatTheServerSaw("vault"))) {
    assert.deepEqual([content.includes('"mls'), content.includes(SECRET)], [true, false], place);
    if (place !== "frames") assert.ok(content.includes(TITLE), place);
  }
});

test("two tabs share a device, and the second goes on when the first is closed", async (t) => {
  const { own, device } = await startWatchedSite(t);
  await own.rpc("ada", "room_create", { room: "tabs", members: ["bob"], encrypted: true });
  const [first, bob] = await Promise.all([device("ada", "tabs"), device("bob", "tabs")]);
  for (const page of [first, bob]) await button(page, "Encryption").waitFor();
  const second = await open(first.context(), "ada", "tabs", own);
  await button(second, "Encryption").waitFor();
  await send(second, "one");
  await send(first, "two");
  await type(second, "three");
  await first.close();
  await send(second, "four");
  await useTool(message(second, "two"), "Erase");
  await button(second.getByRole("dialog"), "Erase").click();
  for (const page of [second, bob]) {
    await message(page, "was erased").waitFor();
    assert.deepEqual(await texts(page), ["one", "This message was erased.", "three", "four"]);
  }
  assert.equal((await own.rpc("ada", "devices", { users: ["ada"] })).users[0].devices.length, 1);
});

test("without the package, an encrypted room says how to get it and takes no text", async (t) => {
  await site.rpc("ada", "room_create", { room: "locked", encrypted: true });
  const page = await open(await profile(t), "ada", "locked");
  await page.getByText("tigerchat dev --encryption").waitFor();
  assert.equal(await page.locator("textarea").count(), 0);

  await button(page, "Join or create a room").click();
  await page.getByLabel(/^Name/).fill("another");
  for (const label of ["Create it as a private room", "Encrypt it end to end"]) await page.getByLabel(label).check();
  await button(page, "Continue").click();
  await page.getByRole("dialog").getByText("tigerchat dev --encryption").waitFor();
});
