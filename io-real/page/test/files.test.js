// Attachments in the chat page.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { button, message, openUsers, picture, type, useTool } from "./browser.js";
import { give, png, uploaded, widthOf } from "./files.js";

const STORE = /\/dev\/files\//;

test("a pasted, a dropped and a chosen picture reach the other user, stay after an edit, and go with an erasure", async (t) => {
  const [ada, bob] = await openUsers(t, ["ada", "bob"], "pictures");
  const buffer = await png(ada, 320);
  await give(ada, "paste", "pasted.png", "image/png", buffer);
  await give(ada, "drop", "<b>dropped</b>.png", "image/png", await png(ada, 120));
  const [chooser] = await Promise.all([ada.waitForEvent("filechooser"), button(ada, "Attach files").click()]);
  await chooser.setFiles({ name: "chosen.png", mimeType: "image/png", buffer });
  await uploaded(ada, 3);
  await picture(ada, "uploads");
  await type(ada, "");
  const row = message(bob, "<b>dropped</b>.png");
  assert.deepEqual([await widthOf(row, 0), await widthOf(row, 1), await widthOf(row, 2)], [320, 120, 320]);

  await useTool(message(ada, "pasted.png"), "Edit");
  await type(ada, "three tigers");
  await message(bob, "three tigers").waitFor();
  assert.equal(await row.locator("img").count(), 3);
  await picture(bob, "pictures");
  const [saved] = await Promise.all([bob.waitForEvent("download"), button(row, /^pasted/).click()]);
  assert.deepEqual([saved.suggestedFilename(), readFileSync(await saved.path())], ["pasted.png", buffer]);

  await useTool(message(ada, "three tigers"), "Erase");
  await button(ada.getByRole("dialog"), "Erase").click();
  await message(bob, "was erased").waitFor();
  assert.equal(await bob.locator(".tc-main .tc-log .tc-file").count(), 0);
});

test("a page, a drawing and a changed file do not run or show, and an upload can be cancelled", async (t) => {
  const [ada] = await openUsers(t, ["ada"], "hostile");
  const script = '<script>localStorage.setItem("ran", "yes")</script>';
  const svg = Buffer.from(`<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9">${script}</svg>`);
  await ada.evaluate(() => {
    const create = URL.createObjectURL;
    window.blobTypes = [];
    URL.createObjectURL = (blob) => (window.blobTypes.push(blob.type), create(blob));
  });
  await give(ada, "drop", "page.html", "text/html", Buffer.from(script));
  await give(ada, "drop", "drawing.svg", "image/svg+xml", svg);
  await give(ada, "drop", "disguised.png", "image/png", svg);
  await uploaded(ada, 3);
  await type(ada, "open these");
  await ada.getByText("This picture cannot be shown").waitFor();
  for (const name of [/^page/, /^drawing/]) await Promise.all([ada.waitForEvent("download"), button(ada, name).click()]);
  const types = ["image/png", "application/octet-stream", "application/octet-stream"];
  assert.deepEqual(await ada.evaluate(() => [window.blobTypes, localStorage.getItem("ran"), document.querySelectorAll(".tc-main .tc-log img").length]), [types, null, 0]);

  const [real, other] = [await png(ada, 10), await png(ada, 11)];
  await ada.route(STORE, (route) => (route.request().method() === "GET" ? route.fulfill({ body: other }) : route.fallback()));
  await give(ada, "paste", "changed.png", "image/png", real);
  await uploaded(ada, 1);
  await type(ada, "");
  await message(ada, "does not have the size and digest").waitFor();

  // The store never answers.
  await ada.route(STORE, () => {});
  await Promise.all([ada.waitForRequest(STORE), give(ada, "paste", "slow.png", "image/png", real)]);
  await ada.getByRole("progressbar", { name: "Uploading slow.png" }).waitFor();
  await type(ada, "too early");
  await ada.getByText("A file is still uploading").waitFor();
  await Promise.all([ada.waitForEvent("requestfailed"), button(ada, "Remove slow.png").click()]);
  await type(ada, "without it");
  await message(ada, "without it").waitFor();
  assert.deepEqual([await message(ada, "without it").locator(".tc-file").count(), await ada.locator(".tc-uploads li, .tc-notice.tc-bad").count()], [0, 0]);
});
