// The chat page while replicas, connections and storage fail.
import assert from "node:assert/strict";
import { test } from "node:test";
import { button, message, network, open, openUsers, pending, picture, profile, send, site, state, texts, type } from "./browser.js";

async function committed(user, room) {
  const { messages } = await site.rpc(user, "history", { room, current: true, consistency: "linearizable" });
  return messages.map(({ body }) => body.text);
}

test("two users exchange direct messages across a failover and a lost quorum", async (t) => {
  const [ada, bob] = await openUsers(t, ["ada", "bob"], "general");
  await button(ada, "Message bob").click();
  await ada.getByRole("heading", { level: 1, name: "bob" }).waitFor();
  await send(ada, "Watch me kill the primary");
  await button(bob, "ada, 1 unread").click();

  const primary = () => ada.locator("#replicas [data-role=primary]").getAttribute("data-replica");
  const first = await primary();
  await button(ada, `Kill replica ${first}`).click();
  await button(ada, `Start replica ${first}`).waitFor();
  await type(ada, "Still there?");
  await message(bob, "Still there?").waitFor();
  await type(bob, "Never left");
  await message(ada, "Never left").waitFor();
  await ada.getByText("is the primary, and the chat continues").waitFor();
  const second = await primary();
  assert.notEqual(second, first);
  await picture(ada, "failover");

  await button(ada, `Kill replica ${second}`).click();
  await state(ada, "stalled");
  for (const text of ["This one waits", "And this one too"]) await type(ada, text);
  await pending(ada, "And this one too").getByText("Waiting for a quorum").waitFor();
  await picture(ada, "no-quorum");
  await button(bob, `Start replica ${first}`).click();

  const expected = ["Watch me kill the primary", "Still there?", "Never left", "This one waits", "And this one too"];
  for (const page of [ada, bob]) {
    await message(page, "And this one too").waitFor();
    assert.deepEqual([await texts(page), await page.locator(".tc-pending").count()], [expected, 0]);
  }
  assert.deepEqual(await committed("bob", decodeURIComponent(new URL(bob.url()).hash.slice(1))), expected);
  await button(ada, `Start replica ${second}`).click();
  await button(ada, `Kill replica ${second}`).waitFor();
});

test("pending messages survive a reload, and two tabs that share them send each once", async (t) => {
  const context = await profile(t);
  const net = await network(context);
  const page = await open(context, "cy", "outbox");
  net.change = (frame) => (frame.includes('"seq"') ? undefined : frame);
  await type(page, "its reply is lost");
  while ((await committed("cy", "outbox")).length === 0) await pending(page, "Sending").waitFor();
  await net.cut();
  await state(page, "reconnecting");
  net.change = (frame) => frame;
  for (const text of ["offline 1", "regretted", "offline 2"]) await type(page, text);
  await button(pending(page, "regretted"), "Cancel").click();
  await pending(page, "regretted").waitFor({ state: "detached" });
  await pending(page, "offline 2").getByText("Waiting for the connection").waitFor();
  await type(page, "another-name", "#name");
  await page.getByText("still being sent").waitFor();

  await page.reload();
  const tab = await context.newPage();
  await tab.goto(`${site.url}?name=cy#outbox`);
  const expected = ["its reply is lost", "offline 1", "offline 2"];
  for (const each of [page, tab]) await pending(each, "offline 2").waitFor();
  net.isUp = true;
  for (const each of [page, tab]) {
    await each.evaluate(() => dispatchEvent(new Event("online")));
    // The page takes no message until it knows the room, and the reload may have come before that was stored.
    await each.locator(".tc-titles p").waitFor();
    // This is sent behind the tab's copies, so none of them is still on its way afterwards.
    await send(each, `done ${expected.length}`);
    expected.push(`done ${expected.length}`);
  }
  assert.deepEqual([await committed("cy", "outbox"), await texts(tab)], [expected, expected]);
});

test("a frozen page catches up, and keeps what it had", async (t) => {
  const context = await profile(t);
  const page = await open(context, "dee", "frozen");
  await send(page, "before");
  const devtools = await context.newCDPSession(page);
  await devtools.send("Page.setWebLifecycleState", { state: "frozen" });
  await site.rpc("cy", "publish", { room: "frozen", body: "meanwhile" });
  await devtools.send("Page.setWebLifecycleState", { state: "active" });
  await send(page, "after");
  assert.deepEqual(await texts(page), ["before", "meanwhile", "after"]);
});

test("a message that was changed on its way is not shown", async (t) => {
  const context = await profile(t);
  const net = await network(context);
  const page = await open(context, "ada", "tampered");
  net.change = (frame) => frame.replace("pay 10", "pay 99");
  await site.rpc("cy", "publish", { room: "tampered", body: { text: "pay 10" } });
  await page.getByText("does not match its chain value").waitFor();
  assert.deepEqual(await texts(page), []);
  net.change = (frame) => frame;
  await button(page, "Try again").click();
  await message(page, "pay 10").waitFor();
});

test("it works where the browser allows no storage", async (t) => {
  const context = await profile(t);
  await context.addInitScript(() => {
    for (const name of ["indexedDB", "localStorage", "sessionStorage"]) Object.defineProperty(window, name, { get: () => { throw new Error("denied"); } });
  });
  const page = await open(context, "", "no-storage");
  await page.getByText("a reload loses unsent messages").waitFor();
  await send(page, "it works");
});

test("when the cluster is replaced, the page starts over", async (t) => {
  const page = await open(await profile(t), "ada", "replaced");
  await send(page, "in the old cluster");
  await site.replace();
  await message(page, "in the old cluster").waitFor({ state: "detached" });
  await page.locator(".tc-people [data-here]").waitFor();
  await send(page, "in the new cluster");
  assert.deepEqual(await texts(page), ["in the new cluster"]);
});
