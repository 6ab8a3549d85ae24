// The chat page's features, as people use them.
import assert from "node:assert/strict";
import { test } from "node:test";
import { restingTop } from "../../../sdk/react/test/ui/scrolling.js";
import { button, message, network, open, openUsers, pending, picture, profile, send, site, state, texts, type, useTool } from "./browser.js";
import { startSite } from "./site.js";

test("two windows have their own names, see each other type, and get text as text", async (t) => {
  const context = await profile(t);
  const first = await open(context, "", "hello");
  const [second] = await Promise.all([context.waitForEvent("page"), first.getByRole("link", { name: "Open a second user" }).click()]);
  await first.locator(".tc-people [data-here]").nth(1).waitFor();
  const name = await second.locator("#name").inputValue();
  assert.notEqual(await first.locator("#name").inputValue(), name);

  const markup = '<img src=x onerror="throw 1"> & javascript:alert(1) 🐯 http://127.0.0.1/a?b="c';
  await second.locator(".tc-main textarea").fill(markup);
  await first.getByText(`${name} is typing`).waitFor();
  await second.keyboard.press("Enter");
  await message(first, markup).waitFor();
  assert.equal(await first.locator(".tc-typing").textContent(), "");
  assert.equal(await first.locator(".tc-announcer").textContent(), `${name}: ${markup}`);
  for (const body of [null, { text: 7 }]) await site.rpc("<b>cy</b>", "publish", { room: "hello", body });
  await message(first, "null").waitFor();
  await message(first, "text").waitFor();
  assert.deepEqual(await texts(first), [markup, "null", '{"text":7}']);
  assert.deepEqual([await first.locator(".tc-main .tc-log img, .tc-main .tc-log b").count(), await first.locator(".tc-main .tc-log a").count()], [0, 1]);

  await second.close();
  await first.locator(`.tc-people [data-user="${name}"]:not([data-here])`).waitFor();
});

test("edits, reactions, threads and erasures reach the other user, and survive a reload", async (t) => {
  const [ada, bob] = await openUsers(t, ["ada", "bob"], "changes");
  await send(ada, "a secret");
  await send(ada, "Lunch at 11?");
  await useTool(message(ada, "Lunch"), "Edit");
  await type(ada, "Lunch at 12?");
  await useTool(message(bob, "Lunch at 12?"), "React");
  await button(bob.getByRole("dialog"), "🎉").click();
  await button(ada, "🎉 1").click();
  await button(bob, "🎉 2").click();
  await useTool(message(bob, "Lunch"), "Reply in thread");
  await type(bob, "Yes", ".tc-thread textarea");
  await button(ada, "1 reply, 1 unread").click();
  await message(ada, "Yes", ".tc-thread .tc-log").waitFor();
  assert.equal(await button(message(bob, "a secret"), "Erase").count(), 0);
  await useTool(message(ada, "a secret"), "Erase");
  await button(ada.getByRole("dialog"), "Erase").click();

  for (const isReloaded of [false, true]) {
    if (isReloaded) await bob.reload();
    await message(bob, "was erased").waitFor();
    assert.deepEqual(await texts(bob), ["This message was erased.", "Lunch at 12?"]);
    const lunch = message(bob, "(edited)");
    assert.deepEqual(await Promise.all([button(lunch, "🎉 1").count(), button(lunch, "1 reply").count()]), [1, 1]);
    assert.doesNotMatch(await bob.locator("body").innerHTML().then((html) => html.split("<script")[0]), /a secret/);
  }
  assert.equal(await bob.locator("#name").inputValue(), "bob");
});

test("a private room appears with a badge, is closed to others, and ends for a removed member", async (t) => {
  const [dee, eve] = await openUsers(t, ["dee", "eve"], "lobby");
  await dee.locator(".tc-main textarea").fill("a draft");
  await button(dee, "Join or create a room").click();
  await dee.getByRole("dialog").getByLabel(/^Name/).fill("lobby");
  await dee.getByLabel("Create it as a private room").check();
  await dee.getByRole("dialog").getByLabel("Members").fill("eve");
  await button(dee, "Continue").click();
  await dee.getByRole("dialog").getByText("13010").waitFor();
  await picture(dee, "dialog");
  await dee.getByRole("dialog").getByLabel(/^Name/).fill("plans");
  await button(dee, "Continue").click();
  await dee.getByText("Private room · 2 members").waitFor();
  for (const text of ["one", "two"]) await send(dee, text);

  await button(eve, "plans, private, 2 unread").waitFor();
  assert.equal(await eve.title(), "(2) lobby · TigerChat");
  await button(eve, /^plans/).click();
  await button(eve, "plans, private").waitFor();
  assert.deepEqual([await texts(eve), await eve.locator(".tc-divider.tc-new").count()], [["one", "two"], 1]);

  await button(dee, "Remove eve").click();
  await button(dee.getByRole("dialog"), "Remove").click();
  await eve.getByText("You are not a member of this room").waitFor();
  await button(eve, /^plans/).waitFor({ state: "detached" });
  assert.deepEqual(await texts(eve), []);
  await eve.reload();
  await eve.getByText("You are not a member of this room").waitFor();
  await picture(eve, "not-a-member");

  await button(dee, "Add people").click();
  await dee.getByLabel(/^Names/).fill("eve");
  await button(dee, "Add").click();
  await button(eve, /^plans/).click();
  await message(eve, "two").waitFor();

  await dee.goBack();
  await dee.getByText("Open room").waitFor();
  assert.deepEqual([await texts(dee), await dee.locator(".tc-main textarea").inputValue()], [[], "a draft"]);
  await button(dee, /^plans/).click();
  await button(dee, "Delete room").click();
  await button(dee, "Delete").click();
  await eve.getByText("This room was deleted").waitFor();
  await dee.getByPlaceholder("Message #general").waitFor();
});

test("scrollback keeps its place, verifies a message, and finds an old thread", async (t) => {
  const room = "long";
  await site.rpc("cy", "room_open", { room });
  const all = Array.from({ length: 130 }, (_, index) => `message ${index + 1}.`);
  for (const text of all) await site.rpc("cy", "publish", { room, body: { text } });
  await site.rpc("cy", "publish", { room, parent: 1, body: { text: "a late reply" } });
  const context = await profile(t);
  const net = await network(context);
  const page = await open(context, "ada", room);
  await message(page, "message 130.").waitFor();

  // The page above is held back until the list has come to rest at its start.
  const release = net.hold();
  await page.locator(".tc-main .tc-log").press("Home");
  await page.locator(".tc-message:focus").waitFor();
  const read = message(page, await page.locator(".tc-message:focus .tc-text").textContent());
  const top = await restingTop(read);
  release();
  await page.waitForFunction(() => document.querySelector(".tc-main .tc-log").scrollTop > 1000);
  assert.ok(Math.abs((await restingTop(read)) - top) < 2, "what was being read stays in place");

  while (!(await message(page, "message 1.").isVisible())) await page.keyboard.press("Home");
  await button(page, /^1 reply/).click();
  await message(page, "a late reply", ".tc-thread .tc-log").waitFor();
  await button(page, "Latest messages").click();
  await button(page, "Verify entry 130").click();
  const { messages } = await site.rpc("cy", "history", { room, from: 130, limit: 1 });
  await page.getByRole("dialog").getByText(messages[0].chain).waitFor();
  await page.getByText("has computed the same chain value").waitFor();
});

test("a refused message and a refused name are explained, and can be corrected", async (t) => {
  const context = await profile(t);
  const page = await open(context, "", "names");
  await type(page, "x".repeat(20_000));
  await pending(page, "11002").waitFor();
  await send(page, "shorter");
  await button(page, "Discard").click();
  await page.locator(".tc-pending").waitFor({ state: "detached" });

  await type(page, "ü".repeat(128), "#name");
  await page.getByText(/255 bytes.*10005/).waitFor();
  await state(page, "closed");
  await type(page, "Zoë of the North", "#name");
  await page.locator('.tc-people [data-here][data-user="Zoë-of-the-North"]').waitFor();
  assert.equal(await (await open(context, "", "names")).locator("#name").inputValue(), "Zoë-of-the-North");
  await page.goto(`${site.url}#100%`);
  await page.getByText("13006").waitFor();
});

test("a global room opens outside its home, and shows a late message in the past", async (t) => {
  async function region(name, peer) {
    const { url, rpc, stop } = await startSite(`--global-region=${name}`, `--global-peer=${peer}`);
    t.after(stop);
    return { url, call: (method, params) => rpc("relay", method, { room: "world", ...params }, "demo-relay") };
  }
  const page = await (await profile(t)).newPage();
  const [eu, us] = await Promise.all([region("eu", "us"), region("us", "eu")]);
  const carry = async (after) => (await us.call("import", { batch: (await eu.call("export", { to: "us", after })).batch })).position;
  await eu.call("room_create", { kind: "open", regions: ["eu", "us"] });
  const position = await carry(await carry());
  await eu.call("publish", { body: "first" });
  await page.goto(`${us.url}?name=ada#world`);
  await page.locator(".tc-people [data-here]").first().waitFor({ state: "attached" });
  await send(page, "second");
  await carry(position);
  await message(page, "first").waitFor();
  assert.deepEqual(await texts(page), ["first", "second"]);
});

test("a list ignores a scroll event that arrives after its room was left", async (t) => {
  for (const room of ["scrolled", "following"]) await site.rpc("ada", "room_create", { room });
  const page = await open(await profile(t), "ada", "scrolled");
  await send(page, "hello");
  const list = await page.locator(".tc-main .tc-log").elementHandle();

  await page.evaluate('location.hash = "following"');
  await list.waitForElementState("hidden");
  const errors = await list.evaluate((element) => {
    const messages = [];
    element.ownerDocument.defaultView.addEventListener("error", ({ message }) => messages.push(message));
    element.dispatchEvent(new Event("scroll"));
    return messages;
  });
  assert.deepEqual(errors, []);
});
