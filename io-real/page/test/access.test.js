// The chat page by keyboard, for screen readers, and on a phone.
import assert from "node:assert/strict";
import { test } from "node:test";
import axe from "axe-core";
import { button, message, open, picture, profile, site, texts } from "./browser.js";

const focused = (page) => page.evaluate(() => document.activeElement.ariaLabel ?? document.activeElement.textContent);

async function tabTo(page, name, key = "Tab") {
  for (let presses = 0; presses < 30; presses++) {
    await page.keyboard.press(key);
    if ((await focused(page)) === name) return;
  }
  assert.fail(`${key} does not reach ${name}`);
}

async function enter(page, text = "") {
  await page.keyboard.insertText(text);
  await page.keyboard.press("Enter");
}

test("everything works by keyboard alone", async (t) => {
  const page = await open(await profile(t), "kim", "keys");
  for (const text of ["first", "secnod"]) await enter(page, text);
  await message(page, "secnod").waitFor();
  await page.keyboard.press("ArrowUp");
  await page.keyboard.press("ControlOrMeta+A");
  await enter(page, "second");
  await message(page, "(edited)").waitFor();

  await page.keyboard.press("Shift+Tab");
  assert.equal(await focused(page), "Messages");
  for (const key of ["ArrowUp", "ArrowUp"]) await page.keyboard.press(key);
  assert.match(await focused(page), /^kim, .*: first$/);
  await tabTo(page, "React");
  for (const key of ["Enter", "Enter"]) await page.keyboard.press(key);
  await button(page, "👍 1").waitFor();
  assert.equal(await focused(page), "React", "the focus stays although the message was drawn again");
  await tabTo(page, "Reply in thread");
  await page.keyboard.press("Enter");
  await enter(page, "a reply");
  await button(page, "1 reply").waitFor();
  await page.keyboard.press("Escape");
  assert.match(await focused(page), /: first$/);
  await tabTo(page, "Message #keys");

  await tabTo(page, "New direct message", "Shift+Tab");
  await page.keyboard.press("Enter");
  await enter(page, "lee");
  await page.getByPlaceholder("Message lee").waitFor();
  await enter(page, "Hello, lee");
  await message(page, "Hello, lee").waitFor();
  await tabTo(page, "keys", "Shift+Tab");
  await page.keyboard.press("Enter");
  await message(page, "first").waitFor();
  assert.deepEqual([await texts(page), await focused(page)], [["first", "second"], "Message #keys"]);
});

let seeded;
async function seed() {
  const room = "general";
  const post = (user, text, more) => site.rpc(user, "publish", { room, body: { text }, ...more });
  await site.rpc("bob", "room_open", { room });
  for (const user of ["ada", "bob", "cy"]) await site.rpc(user, "member_set", { room, user });
  const release = await post("bob", "The new build is on staging. Who wants to break it?");
  await site.rpc("ada", "react", { room, seq: release.seq, emoji: "🎉" });
  await site.rpc("cy", "react", { room, seq: release.seq, emoji: "🎉" });
  await site.rpc("cy", "react", { room, seq: release.seq, emoji: "🐯" });
  await post("cy", "Me! What may I break?", { parent: release.seq });
  await post("bob", "Any one replica. Start with the primary.", { parent: release.seq });
  const done = await post("cy", "I killed the primary.");
  await site.rpc("cy", "edit", { room, seq: done.seq, body: { text: "I killed the primary in the middle of a sentence." } });
  await post("cy", "Did anyone notice?");
  const nothing = await post("ada", "Not a thing. Every message is here, and `verify` agrees.");
  await site.rpc("bob", "react", { room, seq: nothing.seq, emoji: "🚀" });
  await site.rpc("bob", "room_create", { room: "launch", members: ["ada"] });
  for (const text of ["Friday?", "Or Monday", "Not Sunday"]) await site.rpc("bob", "publish", { room: "launch", body: { text } });
  await site.rpc("ada", "room_create", { room: "design", kind: "open" });
  await site.rpc("ada", "direct_open", { users: ["bob"] });
  const direct = await site.rpc("cy", "direct_open", { users: ["ada"] });
  await site.rpc("cy", "publish", { room: direct.room, body: { text: "Lunch?" } });
}

async function openSeeded(t, options) {
  await (seeded ??= seed());
  const page = await open(await profile(t, options), "ada", "general");
  await page.locator("#replicas li").first().waitFor({ state: "attached" });
  await page.locator('[aria-label="cy, 1 unread"]').waitFor({ state: "attached" });
  await page.evaluate(axe.source);
  return page;
}

/** Runs axe in the light and the dark scheme. */
async function audit(page, name) {
  for (const colorScheme of ["light", "dark"]) {
    await page.emulateMedia({ colorScheme });
    await picture(page, `${name}-${colorScheme}`);
    // Only colors differ between the schemes.
    const options = { resultTypes: ["violations"], ...(colorScheme === "dark" && { runOnly: ["color-contrast", "link-in-text-block"] }) };
    const { violations } = await page.evaluate((options) => window.axe.run(options), options);
    assert.deepEqual(violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${name}, ${colorScheme}: ${id}: ${html}`)), []);
  }
}

test("a desktop has no accessibility violations, light or dark", async (t) => {
  const page = await openSeeded(t);
  await audit(page, "desktop");
  await button(page, /^2 replies/).click();
  await audit(page, "thread");
  await button(page, "Join or create a room").click();
  await audit(page, "new-room");
});

test("a phone shows one column at a time, without violations or overflow", async (t) => {
  const page = await openSeeded(t, { viewport: { width: 375, height: 740 }, hasTouch: true, isMobile: true });
  await audit(page, "phone");
  await message(page, "staging").locator(".tc-text").tap();
  await button(message(page, "staging"), "Reply in thread").tap();
  await audit(page, "phone-thread");
  await button(page, "Close this panel").tap();
  await button(page, /^Rooms, \d+ unread/).tap();
  await audit(page, "phone-menu");
  await button(page, /^launch/).tap();
  await site.rpc("bob", "publish", { room: "launch", body: { text: "W".repeat(300) } });
  await message(page, "WWW").waitFor();
  assert.deepEqual(await page.evaluate(() => [document.documentElement, document.querySelector(".tc-main .tc-log")].map(({ scrollWidth }) => scrollWidth)), [375, 375]);
  assert.equal(await page.getByRole("navigation").isVisible(), false);
});
