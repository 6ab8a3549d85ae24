// Profiles, mentions, receipts, blocks, reports and accounts in the chat page.
import assert from "node:assert/strict";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { button, message, open, openUsers, pending, picture, profile, send, site, texts, type, useTool } from "./browser.js";

test("a display name, a mention and a read receipt reach the other user", async (t) => {
  await site.rpc("ada", "room_create", { room: "launch", members: ["bob"] });
  const [ada, bob] = await openUsers(t, ["ada", "bob"], "lobby");
  await button(bob, "Your account").click();
  await bob.getByLabel("Display name").fill("<b>Robert</b>");
  await bob.getByLabel("Avatar").fill("🐯");
  await picture(bob, "account");
  await button(bob, "Save").click();
  for (const page of [ada, bob]) await page.locator(".tc-people").getByText("<b>Robert</b>").waitFor();

  await button(ada, /^launch/).click();
  await ada.getByText("Private room · 2 members").waitFor();
  await ada.locator(".tc-main textarea").fill("Ready, @rob");
  await button(ada.locator(".tc-composer"), /Robert/).waitFor();
  await picture(ada, "suggestion");
  for (const key of ["Tab", "Enter"]) await ada.keyboard.press(key);
  await message(ada, "Ready, @bob").waitFor();
  await button(bob, "launch, private, 1 unread, 1 mention").waitFor();
  assert.equal(await ada.locator(".tc-seen").count(), 0);
  await picture(bob, "mentioned");
  await button(bob, /^launch/).click();
  await message(ada, "Seen by <b>Robert</b>").waitFor();
  await picture(ada, "seen");
});

test("a user is reported, blocked and unblocked", async (t) => {
  const { room } = await site.rpc("eve", "direct_open", { users: ["cy"] });
  const [cy, eve] = await openUsers(t, ["cy", "eve"], room);
  await send(eve, "Buy now");
  await useTool(message(cy, "Buy now"), "Report");
  await cy.getByLabel("Reason").fill("spam");
  await button(cy.getByRole("dialog"), "Report").click();
  await cy.getByText("Your report was sent").waitFor();
  const { body } = (await site.rpc("app", "history", { room: "@reports", consistency: "linearizable" }, "demo-server")).messages.at(-1);
  assert.deepEqual([body.author, body.reason], ["eve", "spam"]);

  await button(cy, "Block eve").click();
  await message(cy, "you have blocked").waitFor();
  await type(eve, "Sorry");
  await pending(eve, "13017").waitFor();
  await picture(cy, "blocked");
  await button(cy, "Your account").click();
  await button(cy.getByRole("dialog"), "Unblock eve").click();
  await message(cy, "Buy now").waitFor();
  await button(eve, "Try again").click();
  await message(cy, "Sorry").waitFor();
});

test("a room is muted, hidden and brought back", async (t) => {
  const page = await open(await profile(t), "dee", "noisy");
  const listed = (list) => button(page.getByRole("list", { name: list, exact: true }), "noisy, muted");
  await page.getByLabel("Notifications").selectOption("Nothing");
  await listed("Rooms").waitFor();
  await button(page, "Hide room").click();
  await listed("Rooms").waitFor({ state: "detached" });
  await page.getByText("Hidden rooms").click();
  await listed("Hidden rooms").waitFor();
  await picture(page, "hidden");
  await button(page, "Unhide room").click();
  await listed("Rooms").waitFor();
});

test("an account is exported and deleted", async (t) => {
  const page = await open(await profile(t), "fay", "general");
  await send(page, "my words");
  await button(page, "Your account").click();
  const [download] = await Promise.all([page.waitForEvent("download"), button(page, "Export my data").click()]);
  const { rooms, entries } = await json(await download.createReadStream());
  assert.deepEqual([rooms.map(({ room }) => room), entries.map(({ event }) => event.body.text)], [["general"], ["my words"]]);
  for (const name of ["Your account", "Delete my account", "Delete"]) await button(page, name).click();
  await page.getByText("Deleted fay, and erased 1 entry.").waitFor();
  await page.locator('.tc-people [data-here]:not([data-user="fay"])').waitFor();
  await message(page, "was erased").waitFor();
  assert.deepEqual(await texts(page), ["This message was erased."]);
  await picture(page, "deleted");
});
