// Search in the chat page, with the service that TIGERCHAT_SEARCH names.
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { connect, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import axe from "axe-core";
import { button, open, picture, profile, type } from "./browser.js";
import { startSite } from "./site.js";

/** The server and the service each need the other's address, so a relay stands between them. */
async function startSearchedSite(t) {
  const [binary, folder] = [process.env.TIGERCHAT_SEARCH, mkdtempSync(join(tmpdir(), "tigerchat-page-"))];
  assert.ok(binary, "set TIGERCHAT_SEARCH to the path of tigerchat-search");
  let port;
  const relay = createServer((socket) => {
    const upstream = connect(port, "127.0.0.1").on("error", () => socket.destroy());
    socket.on("error", () => upstream.destroy()).pipe(upstream).pipe(socket);
  });
  await once(relay.listen(0, "127.0.0.1").unref(), "listening");
  const own = await startSite("--search", `http://127.0.0.1:${relay.address().port}`);
  t.after(() => own.stop());
  execFileSync(binary, ["init", folder, "--dev", "--edge", own.url.replace("http", "ws"), "--listen", "127.0.0.1:0"], { stdio: "pipe" });
  const env = { TIGERCHAT_LISTEN_ADMIN: "127.0.0.1:0", TIGERCHAT_LOG_FORMAT: "json" };
  const service = spawn(binary, ["run", "--config", join(folder, "search.toml")], { env, stdio: ["ignore", "inherit", "pipe"] });
  const exit = once(service, "exit");
  t.after(async () => {
    service.kill();
    await exit;
    rmSync(folder, { recursive: true });
  });
  port = await new Promise((resolve, reject) => {
    exit.then(([code]) => reject(new Error(`tigerchat-search exited with ${code}`)), reject);
    createInterface({ input: service.stderr }).on("line", (line) => {
      const found = /"listen":"127\.0\.0\.1:(\d+)"/.exec(line);
      if (found) resolve(Number(found[1]));
    });
  });
  return own;
}

async function indexed({ url }, query) {
  const request = { method: "POST", headers: { Authorization: "Bearer demo:ada" }, body: JSON.stringify({ query }) };
  for (let attempt = 0; attempt < 600; attempt++, await delay(50)) {
    if ((await (await fetch(`${url}v1/search`, request)).json()).hits?.length > 0) return;
  }
  assert.fail(`${query} is not found`);
}

test("a search marks its matches, pages, and jumps to an old message and into a thread", async (t) => {
  const own = await startSearchedSite(t);
  const post = (text, more) => own.rpc("bob", "publish", { room: "zoo", body: { text }, ...more }, "demo-server");
  await own.rpc("bob", "room_create", { room: "zoo", members: ["ada"] });
  const { seq } = await post("🐯 <b>the</b> Café is open");
  await Promise.all(Array.from({ length: 110 }, (_, index) => post(index < 25 ? `zebra ${index}` : "filler")));
  await post("an okapi replies", { parent: seq });
  await indexed(own, "okapi");
  const page = await open(await profile(t), "ada", "general", own);
  const dialog = page.getByRole("dialog");

  await type(page, "zebra", ".tc-query");
  await button(dialog, "More").click();
  await dialog.getByText("25 messages").waitFor();
  await picture(page, "search");
  await page.evaluate(axe.source);
  assert.deepEqual((await page.evaluate(() => window.axe.run("dialog"))).violations, []);
  await button(dialog, "Close").click();

  for (const [query, match, log] of [["cafe", "Café", ".tc-main .tc-log"], ["oka*", "okapi", ".tc-thread .tc-log"]]) {
    await type(page, query, ".tc-query");
    assert.deepEqual([await dialog.locator("mark").textContent(), await dialog.locator("b").count()], [match, 0]);
    await dialog.locator("mark").click();
    await page.locator(`${log} .tc-message:focus`).filter({ hasText: match }).waitFor();
    const y = await page.evaluate(() => document.activeElement.getBoundingClientRect().y);
    assert.deepEqual([await page.locator("h1").textContent(), y > 0 && y < page.viewportSize().height], ["zoo", true]);
  }
  assert.equal((await own.rpc("ada", "room_info", { room: "zoo", consistency: "linearizable" })).unread, 112, "a jump marks nothing as read");
  await picture(page, "search-jump");
});

test("without the service, the search box says how to start it", async (t) => {
  const page = await open(await profile(t), "ada", "general");
  await type(page, "anything", ".tc-query");
  await page.getByRole("dialog").getByText("tigerchat dev --search").waitFor();
});
