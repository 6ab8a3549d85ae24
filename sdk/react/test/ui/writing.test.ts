// What a user has typed, pasted or attached is neither lost nor changed.
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { Page } from "playwright-core";
import { button, message, open, roomWith, rpc, type } from "./site.js";

/** Opens a new room that has the user's name. */
async function enter(t: TestContext, user: string): Promise<Page> {
  await roomWith(user, user);
  const page = await open(t, { user, room: user });
  await page.getByText("2 members").waitFor();
  return page;
}

const mayLeave = (page: Page): Promise<boolean> => page.evaluate(() => dispatchEvent(new Event("beforeunload", { cancelable: true })));

/** Pastes a file with these other types, and returns whether the browser may insert the text. */
function paste(page: Page, types: string[]): Promise<boolean> {
  return page.locator("textarea").evaluate((box, types) => {
    const clipboardData = new DataTransfer();
    for (const type of types) clipboardData.setData(type, "a");
    clipboardData.items.add(new File(["a"], "pasted.txt"));
    return box.dispatchEvent(new ClipboardEvent("paste", { clipboardData, bubbles: true, cancelable: true }));
  }, types);
}

test("a draft outlives the chat, a refused token and its room, and ends with a logout", async (t) => {
  const page = await enter(t, "ada");
  const box = page.getByRole("textbox");
  assert.equal(await mayLeave(page), true);
  await box.fill("half a thought");
  assert.equal(await mayLeave(page), false);

  await page.evaluate("setShown(false)");
  await box.waitFor({ state: "detached" });
  await page.evaluate("setShown(true)");
  assert.equal(await box.inputValue(), "half a thought");

  await page.evaluate('setToken("expired")');
  await page.getByText("You are not signed in").waitFor();
  await page.evaluate("setToken()");
  await page.getByText("2 members").waitFor();
  assert.equal(await box.inputValue(), "half a thought");

  await rpc("bob", "member_remove", { room: "ada", user: "ada" });
  await page.getByText("You are not a member of this room").waitFor();
  assert.equal(await box.inputValue(), "half a thought");

  await page.evaluate("client.logout()");
  await box.waitFor({ state: "hidden" });
  assert.equal(await mayLeave(page), true);
});

test("an edit is not replaced by another, and is shown in full after a refusal", async (t) => {
  const page = await enter(t, "cy");
  const text = `better${"\nline".repeat(5)}`;
  for (const sent of ["first", "second"]) await type(page, sent);
  await message(page, "second").waitFor();

  await page.locator("textarea").press("ArrowUp");
  await page.locator("textarea").fill(text);
  await message(page, "first").hover();
  await button(message(page, "first"), "Edit").click();
  await page.getByText("Send or cancel your current edit first.").waitFor();

  await rpc("bob", "member_set", { room: "cy", user: "cy", muted: true });
  await page.locator("textarea").press("Enter");
  await message(page, "Not sent").getByText("better").waitFor();
  await button(page, "1 not sent").click();
  assert.equal(await page.getByRole("dialog").getByText("better").innerText(), text);
});

test("an edit that began under another cluster id is not saved, and keeps its text", async (t) => {
  const page = await enter(t, "cleo");
  const box = page.locator("textarea");
  await type(page, "first");
  await message(page, "first").hover();
  await button(message(page, "first"), "Edit").click();
  await box.fill("better");

  await page.evaluate('void Object.defineProperty(client, "cluster", { value: "recovered" })');
  await box.press("Enter");
  await page.getByText("your edit was not saved").waitFor();
  assert.equal(await box.inputValue(), "better");
  assert.equal(await message(page, "first").count(), 1);
});

test("text from an office program is pasted as text, and a failed upload waits for a retry", async (t) => {
  const page = await enter(t, "dee");
  assert.equal(await paste(page, ["text/plain", "text/html"]), true);

  await rpc("bob", "member_set", { room: "dee", user: "dee", muted: true });
  assert.equal(await paste(page, ["text/html"]), false);
  await button(page, "Try again").waitFor();
  await type(page, "with a file");
  await page.getByText("A file was not uploaded.").waitFor();

  await rpc("bob", "member_set", { room: "dee", user: "dee", muted: false });
  await button(page, "Try again").press("Enter");
  await page.locator(".tc-uploads li:not(:has(progress, .tc-failure))").waitFor();
  await page.locator("textarea").press("Enter");
  await message(page, "with a file").getByText("pasted.txt").waitFor();
});

test("links and names in other scripts stay whole, and code mentions nobody", async (t) => {
  const page = await enter(t, "eve");
  const links = ["https://a.example/Köln", "https://a.example/Тигр_(танк)", "https://a.example/b", "https://a.example/c"];
  await type(page, `${links[0]}, ${links[1]}. (${links[2]}) ${links[3]}を見て @सीता \`echo @bob\``);
  await message(page, "echo").waitFor();

  assert.deepEqual(await page.locator(".tc-text a").allTextContents(), links);
  assert.deepEqual(await page.locator(".tc-mention").allTextContents(), ["@सीता"]);
  assert.equal((await rpc("bob", "room_info", { room: "eve", consistency: "linearizable" })).first_mention, undefined);
});
