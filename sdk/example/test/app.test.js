// The example in Chromium, from its one command. The steps share the application and the tabs, and run in order.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { after, before, test } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import { chromium } from "playwright-core";

const cleanups = [];
const lines = [];
const errors = [];
let app, url, browser, ada, bob;

const printed = (prefix) => lines.filter((line) => line.startsWith(prefix)).map((line) => line.slice(prefix.length));
const button = (within, name) => within.getByRole("button", { name, exact: true });
const message = (page, text) => page.locator(".tc-main .tc-message:not(.tc-pending)").filter({ hasText: text });

before(async () => {
  const data = mkdtempSync(join(tmpdir(), "tigerchat-example-"));
  cleanups.push(() => rmSync(data, { recursive: true }));

  app = spawn("./start", { env: { ...process.env, PORT: "0", DATA: data }, stdio: ["ignore", "pipe", "inherit"] });
  const exit = once(app, "exit");
  cleanups.push(() => app.kill() && exit);
  createInterface({ input: app.stdout }).on("line", (line) => lines.push(line));
  url = await until("it has started", () => printed("Open ")[0]);

  browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium" });
  cleanups.push(() => browser.close());
  ada = await open("Ada");
  bob = await open("Bob");
});

after(async () => {
  for (const cleanup of cleanups.reverse()) await cleanup();
  assert.deepEqual(errors, []);
});

async function until(what, find) {
  for (const deadline = Date.now() + 240_000; Date.now() < deadline; await delay(100)) {
    assert.equal(app.exitCode, null, "the example has ended");
    const found = await find();
    if (found) return found;
  }
  assert.fail(`timed out until ${what}`);
}

async function open(name) {
  const page = await browser.newPage();
  page.on("pageerror", (error) => errors.push(error.message));
  await page.goto(url, { timeout: 120_000 });
  await enter(page.getByLabel("Your name"), name);
  await page.locator(".tc-main textarea").waitFor();
  return page;
}

async function enter(box, text) {
  await box.fill(text);
  await box.press("Enter");
}

/** Uses the keyboard, because a read receipt can move the row from under the pointer, which hides its tools. */
async function useTool(row, name) {
  await button(row, name).press("Enter");
}

test("signed-in users chat, react, reply and share a file", async () => {
  await enter(ada.locator(".tc-main textarea"), "Lunch at <b>noon</b>?");
  await useTool(message(bob, "Lunch at <b>noon</b>?"), "React");
  await button(bob, "🎉").click();
  await message(ada, "Lunch").getByText("🎉").waitFor();

  await useTool(message(bob, "Lunch"), "Reply in thread");
  await enter(bob.locator(".tc-thread textarea"), "Yes, please");
  await message(ada, "Lunch").getByText("1 reply").waitFor();

  await ada.locator(".tc-main input[type=file]").setInputFiles({ name: "menu.txt", mimeType: "text/plain", buffer: Buffer.from("Soup") });
  await ada.locator(".tc-uploads li:not(:has(progress))").waitFor();
  await button(ada, "Send").click();
  await message(bob, "menu.txt").waitFor();
  if (process.env.PICTURES) await bob.screenshot({ path: join(process.env.PICTURES, "example.png") });
});

test("search finds a message", async () => {
  const { chatUrl } = await (await ada.request.get(`${url}/api/session`)).json();
  const token = await (await ada.request.post(`${url}/api/token`)).json();
  const request = { method: "POST", headers: { authorization: `Bearer ${token}` }, body: JSON.stringify({ query: "lunch" }) };
  await until("it is indexed", async () => (await (await fetch(`${chatUrl}/v1/search`, request)).json()).hits?.length);

  await enter(ada.locator(".tc-query"), "lunch");
  await ada.getByRole("dialog").getByText("Lunch at").click();
  await ada.getByRole("dialog").waitFor({ state: "hidden" });
});

test("a user who has signed out gets no token, and is notified of a message", async () => {
  await button(bob, "Sign out").click();
  await bob.getByLabel("Your name").waitFor();
  assert.equal((await bob.request.post(`${url}/api/token`)).status(), 401);

  await button(ada, "People: 1 here now").waitFor();
  await enter(ada.locator(".tc-main textarea"), "Are you coming?");
  const line = await until("a push is printed", () => printed("push ").find((line) => line.includes("Are you coming?")));

  const { user, title } = JSON.parse(line);
  assert.deepEqual({ user, title }, { user: "bob", title: "Ada in Team" });
});

test("the backend refuses an unsigned webhook, a bad name, and files outside the page", async () => {
  const post = (path, body) => fetch(url + path, { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) });

  assert.equal((await post("/webhook", { type: "message.created" })).status, 400);
  assert.equal((await post("/api/session", { name: "" })).status, 400);
  assert.equal((await fetch(`${url}/@fs${resolve("README.md")}`)).status, 403);
});
