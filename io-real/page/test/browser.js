// What the chat page's tests share: one site and one browser for each file, and the things that a person does.
import assert from "node:assert/strict";
import { join } from "node:path";
import { after, before } from "node:test";
import { chromium } from "playwright-core";
import { startSite } from "./site.js";

const FLAGS = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"];
/** A folder for screenshots. */
const PICTURES = process.env.PICTURES;

export let site;
let browser;

before(async () => {
  [site, browser] = await Promise.all([startSite(), chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: FLAGS })]);
});

after(async () => {
  await browser?.close();
  assert.equal(await site?.stop(), 0, "the server stops cleanly");
});

/** A browser profile, whose windows share storage. A script error or a policy violation in one of them fails the test. */
export async function profile(t, options) {
  const context = await browser.newContext({ viewport: { width: 1240, height: 780 }, reducedMotion: "reduce", ...options });
  const errors = [];
  context.setDefaultTimeout(30_000);
  context.on("weberror", (error) => errors.push(String(error.error())));
  context.on("console", (message) => /Content Security Policy/.test(message.text()) && errors.push(message.text()));
  t.after(async () => {
    await context.close();
    assert.deepEqual(errors, []);
  });
  return context;
}

export async function open(context, name, room, { url } = site) {
  const page = await context.newPage();
  await page.goto(`${url}${name ? `?name=${name}` : ""}#${room}`);
  await button(page, /^People: [1-9]/).waitFor();
  await page.locator(".tc-titles p").waitFor();
  await page.getByText("Loading…").waitFor({ state: "detached" });
  return page;
}

/** A profile for each, because a profile's other tabs are throttled. */
export const openUsers = (t, names, room) => Promise.all(names.map(async (name) => open(await profile(t), name, room)));

/** Puts a switch into the profile's WebSockets. `change` may rewrite or, by returning nothing, drop what the server sends. */
export async function network(context) {
  const sockets = [];
  let held;
  const control = {
    isUp: true,
    change: (frame) => frame,
    /** Delays what the server sends until the result is called. */
    hold() {
      let release;
      held = new Promise((resolve) => (release = resolve));
      return release;
    },
    cut() {
      control.isUp = false;
      return Promise.all(sockets.splice(0).map((socket) => socket.close({ code: 3001 })));
    },
  };
  await context.routeWebSocket(/v1\/ws$/, (socket) => {
    if (!control.isUp) return socket.close({ code: 3003 });
    sockets.push(socket);
    socket.connectToServer().onMessage(async (frame) => {
      await held;
      const changed = control.change(frame);
      if (changed) socket.send(changed);
    });
  });
  return control;
}

export const state = (page, name) => page.locator(`.tc-state[data-state=${name}]`).waitFor();
export const message = (page, text, log = ".tc-main .tc-log") => page.locator(`${log} .tc-message:not(.tc-pending)`).filter({ hasText: text });
export const pending = (page, text) => page.locator(".tc-pending").filter({ hasText: text });
export const texts = (page, log = ".tc-main .tc-log") => page.locator(`${log} .tc-message:not(.tc-pending) .tc-text`).allTextContents();
export const button = (within, name) => within.getByRole("button", { name, exact: typeof name === "string" });
export const picture = (page, name) => PICTURES && page.screenshot({ path: join(PICTURES, `${name}.png`) });

export async function type(page, text, box = ".tc-main textarea") {
  await page.locator(box).fill(text);
  await page.keyboard.press("Enter");
}

/** Sends a message, and waits until it is committed. */
export async function send(page, text) {
  await type(page, text);
  await message(page, text).waitFor();
}

/** Uses the keyboard, because a read receipt can move the row from under the pointer, which hides its tools. */
export async function useTool(row, name) {
  await button(row, name).press("Enter");
}
