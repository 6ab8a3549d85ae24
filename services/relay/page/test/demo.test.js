// `tigerchat-relay demo` in a browser. The tests continue one visit.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readdirSync, rmSync } from "node:fs";
import { get } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, before, test } from "node:test";
import axe from "axe-core";
import { chromium } from "playwright-core";

const { CHROMIUM, PICTURES, TIGERCHAT, TIGERCHAT_RELAY } = process.env;
const FLAGS = ["--disable-gpu", "--no-first-run", "--disable-background-networking", "--disable-component-update"];
const [folder, errors] = [mkdtempSync(join(tmpdir(), "demo-")), []];
let demo, exit, browser, page, url;

before(async () => {
  demo = spawn(TIGERCHAT_RELAY, ["demo", "--port=0", "--tigerchat", TIGERCHAT], { env: { TMPDIR: folder, TIGERCHAT_LOG_LEVEL: "warn" }, stdio: ["ignore", "pipe", "inherit"] });
  exit = once(demo, "exit");
  for await (const line of createInterface({ input: demo.stdout })) if ((url = /open +(\S+)/.exec(line)?.[1])) break;
  browser = await chromium.launch({ executablePath: CHROMIUM, args: FLAGS });
  page = await browser.newPage({ viewport: { width: 1240, height: 780 }, reducedMotion: "reduce" });
  page.on("pageerror", (error) => errors.push(String(error)));
  page.on("console", (message) => /Content Security Policy/.test(message.text()) && errors.push(message.text()));
  await page.goto(url);
  await state("same");
});

after(async () => {
  demo.kill();
  await Promise.all([exit, browser?.close()]);
  rmSync(folder, { recursive: true });
  assert.deepEqual(errors, []);
});

const state = (name) => page.locator(`#link[data-state=${name}]`).waitFor();
const side = (region) => page.locator(`section[data-region=${region}]`);
const message = (region, text) => side(region).locator(".message").filter({ hasText: text });
const button = (within, name) => within.getByRole("button", { name });
const texts = () => Promise.all(["eu", "us"].map((region) => side(region).locator(".text").allTextContents()));
const picture = (name) => PICTURES && page.screenshot({ path: join(PICTURES, `regions-${name}.png`) });

async function send(region, text) {
  await side(region).locator("input").fill(text);
  await page.keyboard.press("Enter");
  await button(message(region, text), "Like").waitFor();
}

const [HELLO, ...APART] = ["Hello <b>world</b>", "Is anyone in Europe awake?", "We ship on Friday.", "The tests pass over here."];

test("a message reaches the other region as text, and a reaction comes back", async () => {
  await send("eu", HELLO);
  await button(message("us", HELLO), "Like").click();
  await button(message("eu", HELLO), "Like 1").waitFor();
  assert.deepEqual(await texts(), [[HELLO], [HELLO]]);
  for (const region of ["eu", "us"]) await side(region).getByText("No lag").waitFor();
});

test("with the link cut, each region takes writes and shows its lag", async () => {
  await button(page, "Cut the link").click();
  await state("cut");
  for (const [at, text] of APART.entries()) await send(at % 2 ? "eu" : "us", text);
  await button(message("eu", HELLO), "Erase").click();
  await message("eu", "Erased").waitFor();
  for (const region of ["eu", "us"]) await side(region).getByText(/Lag: \d+ entries, [1-9]/).waitFor();
  assert.deepEqual(await texts(), [["Erased", APART[1]], [HELLO, APART[0], APART[2]]]);
  assert.equal(await page.getByText("only here").count(), 3);
  await picture("cut");
});

test("the page is accessible, and fits a phone", async () => {
  await page.evaluate(axe.source);
  assert.deepEqual(await page.evaluate(async () => (await window.axe.run()).violations.map(({ id }) => id)), []);
  const size = page.viewportSize();
  await page.setViewportSize({ width: 375, height: 1000 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375);
  await picture("phone");
  await page.setViewportSize(size);
});

test("with the link restored, both show one order, also after a reload", async () => {
  for (const step of [() => button(page, "Restore the link").click(), () => page.reload()]) {
    await step();
    await state("same");
    assert.deepEqual(await texts(), Array(2).fill(["Erased", ...APART]));
  }
  for (const region of ["eu", "us"]) await side(region).getByText("No lag").waitFor();
  await page.emulateMedia({ colorScheme: "dark" });
  await picture("merged");
});

test("a request under another host name is refused", async () => {
  const [response] = await once(get(`${url}state`, { headers: { host: "other.example" } }), "response");
  assert.equal(response.resume().statusCode, 403);
});

test("Ctrl-C stops the regions and deletes their data", async () => {
  assert.equal(readdirSync(folder).length, 2);
  demo.kill("SIGINT");
  assert.deepEqual([await exit, readdirSync(folder)], [[0, null], []]);
  await state("lost");
});
