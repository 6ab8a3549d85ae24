// Chromium on an application's page, with the signed URLs of a store. It prints what has happened.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { chromium } from "playwright-core";

const given = JSON.parse(readFileSync(0, "utf8"));
const args = ["--no-sandbox", "--disable-gpu", "--disable-background-networking", "--no-proxy-server"];
const executablePath = process.env.CHROMIUM ?? "/usr/bin/chromium";
// Chromium saves only names that the locale can encode.
const browser = await chromium.launch({ executablePath, args, env: { ...process.env, LC_ALL: "C.UTF-8" } });
const site = createServer((_, response) => response.end("<!doctype html><title>application</title>"));
await once(site.listen(0, "127.0.0.1").unref(), "listening");

// Runs in the page.
async function useStore({ grant, bytes, image }) {
  const headers = grant.headers.map(({ name, value }) => [name, value]);
  const { status } = await fetch(grant.url, { method: "PUT", headers, body: new Uint8Array(bytes) });
  const picture = Object.assign(new globalThis.Image(), { src: image });
  await picture.decode();
  return { status, width: picture.width, read: (await (await fetch(image)).arrayBuffer()).byteLength };
}

try {
  const page = await browser.newPage();
  await page.goto(`http://127.0.0.1:${site.address().port}/`);
  const seen = await page.evaluate(useStore, given);
  const download = page.waitForEvent("download");
  await page.evaluate((url) => globalThis.location.assign(url), given.file);
  console.log(JSON.stringify({ ...seen, saved: (await download).suggestedFilename(), title: await page.title() }));
} finally {
  await browser.close();
}
