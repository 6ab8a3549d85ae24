// Tabs in Chromium. Each has the globals of tab-page.js.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { join } from "node:path";
import { after } from "node:test";
import { fileURLToPath } from "node:url";
import { buildSync } from "esbuild";
import { chromium } from "playwright-core";
import { server } from "./support.js";

const FLAGS = ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync"];
const CURRENT = fileURLToPath(new URL("..", import.meta.url));

/** The options of a test that takes several seconds. */
export const SLOW = { skip: !process.env.NIGHTLY && "set NIGHTLY=1" };

/** The site's files by path. Any other path is an empty page. */
const files = new Map();
const site = createServer(({ url }, response) => {
  const { type = "text/html", content = "" } = files.get(url) ?? {};
  response.writeHead(200, { "Content-Type": type }).end(content);
});
await once(site.listen(0, "127.0.0.1"), "listening");

export const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: FLAGS });
after(() => browser.close().then(() => site.close()));

/** Serves the page's script with the package in this folder, and returns the script's path. */
function scriptOf(folder) {
  const root = `/${Buffer.from(folder).toString("hex")}`;
  const path = `${root}/dist/page.js`;
  if (files.has(path)) return path;

  const alias = { "tigerchat-e2ee": join(folder, "dist/index.js") };
  const { outputFiles } = buildSync({ entryPoints: [join(CURRENT, "test/tab-page.js")], alias, bundle: true, format: "esm", write: false });
  files.set(path, { type: "text/javascript", content: outputFiles[0].text });
  files.set(`${root}/wasm/device_bg.wasm`, { type: "application/wasm", content: readFileSync(join(folder, "wasm/device_bg.wasm")) });
  return path;
}

/** A new profile of the browser. Returns the function that opens a tab in it, with a client for these options. */
export async function profile(t, user) {
  const context = await browser.newContext();
  context.setDefaultTimeout(0);
  t.after(() => context.close());

  return async ({ folder = CURRENT, ...options } = {}) => {
    const page = await context.newPage();
    await page.goto(`http://127.0.0.1:${site.address().port}/`);
    await page.evaluate((path) => import(path), scriptOf(folder));
    await page.evaluate((options) => window.connect(options), { url: server.url, token: `demo:${user}`, ...options });
    return page;
  };
}

/** Resolves with the device's id, or with the reason of the failure. */
export const start = (page, options) => page.evaluate((options) => window.start(options), options);

/** Resolves with "sent", or with the reason of the failure. */
export const publish = (page, ...values) => page.evaluate((values) => window.secure.publish(...values).then(() => "sent", ({ reason }) => reason), values);

export const stored = (page, room) => page.evaluate(async (room) => (await window.secure.localHistory(room)).map(({ body }) => JSON.parse(body)), room);

/** Stops a tab in the debugger, and returns the function that resumes it. */
export async function suspend(page) {
  const session = await page.context().newCDPSession(page);
  await session.send("Debugger.enable");
  const paused = new Promise((resolve) => session.once("Debugger.paused", resolve));
  const stopping = page.evaluate(() => window.stopWhenIdle());
  await paused;
  return () => session.send("Debugger.resume").then(() => stopping);
}
