// The components under React in strict mode. The demo's tests, in io-real/page, run them under Preact, also with search and encryption.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import { createElement } from "react";
import { renderToString } from "react-dom/server";
import { ChatProvider } from "tigerchat-react";
import { Chat } from "tigerchat-react/ui";
import { restingTop } from "./scrolling.js";
import { audit, button, message, open, roomWith, rpc, type } from "./site.js";

test("a server renders the chat as loading", () => {
  assert.match(renderToString(createElement(ChatProvider, { client: undefined }, createElement(Chat))), /Loading…/);
});

test("a thread has its own unread count, and is read and answered by keyboard", async (t) => {
  const post = await roomWith("ada", "threads");
  const markup = '<img src=x onerror="throw 1"> javascript:alert(1) @ada';
  await post("Tea?", { parent: await post(markup, { mentions: ["ada"] }) });
  const page = await open(t, { user: "ada" });
  await button(page, "1 reply, 1 unread").waitFor();
  assert.equal(await page.locator(".tc-mentioned .tc-text").textContent(), markup);
  assert.equal(await page.locator("img, a").count(), 0);
  await audit(page);

  await page.getByRole("log").press("ArrowUp");
  for (const key of ["Tab", "Enter"]) await page.keyboard.press(key);
  await button(page, "1 reply").waitFor();
  await button(page, "threads, private").waitFor();
  await page.keyboard.type("Yes\n");
  await button(page, "2 replies").waitFor();
  await page.keyboard.press("Escape");
  await page.locator(".tc-main .tc-message:focus").waitFor();
});

test("a mention in a thread keeps the room's badge until the user has seen it", async (t) => {
  const post = await roomWith("mia", "asked");
  const mentions = ["mia"];
  await post("Tea?", { parent: await post("Drinks", { mentions }), mentions });
  const parent = await post("Food");
  const page = await open(t, { user: "mia" });
  await button(page, "asked, private, 2 unread, 1 mention").waitFor();

  await button(page, "Go to the first mention").click();
  await message(page.locator(".tc-thread"), "Tea?").waitFor();
  await button(page, "asked, private").waitFor();

  await post("Cake?", { parent, mentions });
  await button(page, "Go to the first mention").waitFor();
  await button(page, "asked, private, 1 unread, 1 mention").waitFor();
  await button(message(page, "Food"), "1 reply, 1 unread").click();
  await button(page, "asked, private").waitFor();
});

test("the Enter that confirms an input method's text sends nothing", async (t) => {
  await roomWith("aki", "ime");
  const page = await open(t, { user: "aki" });
  const box = page.getByRole("textbox", { name: "Message ime" });
  const devtools = await page.context().newCDPSession(page);
  const enter = (code: number) => devtools.send("Input.dispatchKeyEvent", { type: "rawKeyDown", key: "Enter", windowsVirtualKeyCode: code });

  await box.focus();
  await devtools.send("Input.imeSetComposition", { text: "とら", selectionStart: 2, selectionEnd: 2 });
  await enter(13);
  await devtools.send("Input.insertText", { text: "虎" });
  // Safari's order.
  await enter(229);
  for (const key of ["Shift+Enter", "!", "Enter"]) await page.keyboard.press(key);

  await message(page, "!").waitFor();
  assert.deepEqual(await page.locator(".tc-text").allTextContents(), ["虎\n!"]);
});

test("a list opens at the first unread message, keeps its place while pages load, and follows its end", async (t) => {
  const post = await roomWith("cy", "long");
  const seqs = [];
  for (let number = 0; number < 160; number++) seqs.push(await post(`number ${number}.${"\nmore".repeat(number % 3)}`));
  await rpc("cy", "read", { room: "long", seq: seqs[79] });
  const network: { held?: Promise<void> } = {};
  const page = await open(t, { user: "cy" }, {}, network);
  const log = page.getByRole("log");
  const unreadTop = await restingTop(message(page, "number 80."));
  assert.ok(unreadTop > 60 && unreadTop < 200, `at ${unreadTop}`);

  for (const key of ["Home", "End"]) {
    let release!: () => void;
    network.held = new Promise((resolve) => (release = resolve));
    await log.press(key);
    const text = page.locator(".tc-message:focus .tc-text");
    const top = await restingTop(text);
    const height = await log.evaluate(({ scrollHeight }) => scrollHeight);
    release();
    await page.waitForFunction((height) => document.querySelector(".tc-log")!.scrollHeight > height + 1000, height);
    assert.ok(Math.abs((await restingTop(text)) - top) < 2, key);
  }
  await button(page, "long, private, 80 unread").waitFor();

  await type(page, "from the middle");
  await message(page, "from the middle").waitFor();
  await post(`the last${"\nline".repeat(5)}`);
  assert.ok((await restingTop(message(page, "the last"))) < 450);
  await button(page, "long, private").waitFor();
});

test("a link to a reply opens its thread, and one to a missing message says so", async (t) => {
  const post = await roomWith("dee", "links");
  const at = await post("the answer", { parent: await post("the question") });
  const page = await open(t, { user: "dee", room: "links", at });
  await page.locator(".tc-thread .tc-message:focus", { hasText: "the answer" }).waitFor();
  await message(page.locator(".tc-thread"), "the question").waitFor();

  await page.goto(page.url().replace(`at=${at}`, "at=1"));
  await page.getByText("This message is no longer there.").waitFor();
});

test("a refused message stays in reach after its room is lost, and is sent again", async (t) => {
  await roomWith("eve", "strict");
  await rpc("bob", "member_set", { room: "strict", user: "eve", muted: true });
  const page = await open(t, { user: "eve" });
  await type(page, "my words");
  await page.locator(".tc-refused", { hasText: "my words" }).waitFor();

  await rpc("bob", "member_remove", { room: "strict", user: "eve" });
  await page.getByText("You are not a member of this room").waitFor();
  await audit(page);
  await button(page, "1 not sent").click();
  await page.getByRole("dialog").getByText("my words").waitFor();

  await rpc("bob", "member_set", { room: "strict", user: "eve", role: "member", muted: false });
  await button(page.getByRole("dialog"), "Try again").click();
  await message(page, "my words").waitFor();
  assert.equal(await page.locator(".tc-unsent, .tc-refused").count(), 0);
});

test("a room that notifies only of mentions shows a mention of everyone", async (t) => {
  await roomWith("fay", "other");
  await roomWith("fay", "busy");
  const page = await open(t, { user: "fay", room: "busy" });
  await page.getByLabel("Notifications").selectOption("Mentions only");
  await button(page, /^other/).click();

  const owner = await open(t, { user: "bob", room: "busy" });
  await button(owner, "Delete room").waitFor();
  for (const text of ["noise", "@room lunch"]) await type(owner, text);
  await button(page, "busy, private, 1 mention").click();
  await page.locator(".tc-mentioned", { hasText: "lunch" }).waitFor();
});

test("a picture shows its preview, is forwarded, and is removed from its message", async (t) => {
  await roomWith("gus", "album");
  await roomWith("gus", "photos");
  const page = await open(t, { user: "gus", room: "photos" });
  await page.getByText("2 members").waitFor();
  // Only a large file gets a preview.
  const buffer = Buffer.concat([await page.screenshot(), Buffer.alloc(100_000)]);
  await page.locator("[type=file]").setInputFiles({ name: "a.png", mimeType: "image/png", buffer });
  await page.locator(".tc-uploads li:not(:has(progress))").waitFor();
  await type(page, "Look");
  const width = () => page.locator(".tc-picture img").evaluate((image: HTMLImageElement) => image.decode().then(() => image.naturalWidth));
  assert.ok((await width()) < 1200);

  await button(page, "Forward a.png").click();
  await page.getByRole("dialog").getByRole("combobox").selectOption("album");
  await button(page, "Forward").click();
  for (const name of ["Dismiss", "Remove a.png", "Remove"]) await button(page, name).click();
  await message(page, "Look").filter({ hasNot: page.locator(".tc-file") }).waitFor();

  await button(page, /^album/).click();
  assert.ok((await width()) > 0);
  await audit(page);
});

test("a deleted user is marked in the inbox, on messages and at the composer", async (t) => {
  const { room } = await rpc("gone", "direct_open", { users: ["hal"] });
  await rpc("gone", "publish", { room, body: "Goodbye" });
  await rpc("app", "user_delete", { user: "gone", erase: false }, "demo-server");
  while ((await rpc("app", "user_deletion", { user: "gone" }, "demo-server")).state !== "done") await delay(50);

  const page = await open(t, { user: "hal" });
  await button(page, "Deleted user").waitFor();
  await message(page, "Goodbye").getByText("Deleted user").waitFor();
  await page.getByText("Nobody receives new messages").waitFor();
});

test("a phone mirrors its layout for right-to-left, and each text keeps its own direction", async (t) => {
  const post = await roomWith("isa", "rtl");
  for (const text of ["שלום, עולם!", "Hello!", "W".repeat(100)]) await post(text);
  const page = await open(t, { user: "isa", dir: "rtl" }, { viewport: { width: 320, height: 640 }, hasTouch: true, isMobile: true, colorScheme: "dark" });
  await message(page, "WWW").waitFor();

  assert.deepEqual(await page.locator(".tc-text").evaluateAll((all) => all.map((text) => getComputedStyle(text).direction)), ["rtl", "ltr", "ltr"]);
  assert.ok((await page.locator(".tc-avatar").boundingBox())!.x > 250);
  assert.deepEqual(await page.locator("html, .tc-log").evaluateAll((all) => all.map(({ scrollWidth }) => scrollWidth)), [320, 320]);
  await audit(page);

  // The menu covers the room, which therefore stays unread.
  await button(page, "Rooms").tap();
  await post("unseen");
  await restingTop(message(page, "unseen"));
  await button(page, "rtl, private, 1 unread").waitFor();
  await button(page, "Close the room list").tap();
  await button(page, "Rooms").waitFor();
});

test("on a phone, Enter begins a new line and the button sends", async (t) => {
  await roomWith("ivo", "lines");
  const page = await open(t, { user: "ivo" }, { hasTouch: true, isMobile: true });

  await page.getByRole("textbox", { name: "Message lines" }).pressSequentially("one\ntwo");
  await button(page, "Send").tap();

  assert.equal(await message(page, "two").locator(".tc-text").textContent(), "one\ntwo");
});

test("the manual's example replaces texts and parts, and a variable changes a color", async (t) => {
  const post = await roomWith("jo", "branded");
  await post("", { body: { order: 7 } });
  await post("plain");
  const page = await open(t, { user: "jo", app: "branded" });
  for (const text of ["Bestellung 7", "plain"]) await message(page, text).waitFor();
  await page.addStyleTag({ content: ".tc { --tc-brand: rgb(1, 2, 3) }" });
  await page.getByRole("textbox", { name: "Nachricht an branded" }).fill("a");

  assert.equal(await button(page, "Senden").evaluate((send) => getComputedStyle(send).backgroundColor), "rgb(1, 2, 3)");
  assert.equal(await button(page, "New direct message").count(), 0);
});

test("a list and a composer work alone, and the next user gets no draft", async (t) => {
  await rpc("kim", "room_create", { room: "support", members: ["lee"] });
  const page = await open(t, { user: "kim", app: "support", room: "support" });
  const box = page.getByRole("textbox", { name: "Message support" });
  await box.waitFor();
  await type(page, "Help");
  await message(page, "Help").waitFor();

  await box.fill("a private draft");
  await page.evaluate('logIn("lee")');
  await button(page, "Report").waitFor();
  assert.equal(await box.inputValue(), "");
});

test("a message whose author is not proven has a warning, also for screen readers", async (t) => {
  const post = await roomWith("vera", "proofs");
  for (const text of ["genuine", "forged", "supplied", "old"]) await post(text);
  const page = await open(t, { user: "vera", app: "proofs" });
  await message(page, "old").waitFor();

  const warnings = ["Signed with a key that you have not confirmed", "Forwarded by @cy, without the author's signature"];
  assert.deepEqual(await page.locator(".tc-warning:visible").allTextContents(), warnings);
  for (const name of [`${warnings[0]}: forged`, `${warnings[1]}: supplied`]) await page.getByRole("article", { name }).waitFor();
  await audit(page);
});
