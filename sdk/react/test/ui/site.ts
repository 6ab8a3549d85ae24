// A server, Chromium, and page.jsx with React's development build and the manual's examples.
import assert from "node:assert/strict";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { after, before, type TestContext } from "node:test";
import axe from "axe-core";
import { buildSync } from "esbuild";
import { type Browser, type BrowserContextOptions, chromium, type Locator, type Page } from "playwright-core";
import { startDev } from "../../../js/test/dev-server.js";
import { componentExamples } from "../project.js";

const PAGE = `<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width"><title>Chat</title>
<link rel="icon" href="data:,"><link rel="stylesheet" href="/page.css"><body style="margin:0"><main></main><script type="module" src="/page.js"></script>`;

const cleanups: (() => unknown)[] = [];
let edge: string;
let site: string;
let browser: Browser;

before(async () => {
  writeFileSync("build/manual.tsx", componentExamples());
  const alias = { manual: "./build/manual.tsx" };
  const { outputFiles } = buildSync({ entryPoints: ["test/ui/page.jsx"], alias, bundle: true, format: "esm", jsx: "automatic", tsconfigRaw: {}, outdir: "/", write: false });

  const server = createServer(({ url }, response) => {
    const file = outputFiles.find(({ path }) => path === url);
    response.setHeader("Content-Type", !file ? "text/html" : file.path.endsWith(".css") ? "text/css" : "text/javascript").end(file?.contents ?? PAGE);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  cleanups.push(() => server.close());
  site = `http://127.0.0.1:${(server.address() as AddressInfo).port}/`;

  const dev = await startDev();
  cleanups.push(dev.stop);
  edge = dev.url;

  browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--disable-gpu", "--disable-background-networking"] });
  cleanups.push(() => browser.close());
});

after(async () => {
  for (const cleanup of cleanups.reverse()) await cleanup();
});

export async function rpc(user: string, method: string, params: object, scheme = "demo"): Promise<Record<string, string>> {
  const request = { method: "POST", headers: { Authorization: `Bearer ${scheme}:${user}` }, body: JSON.stringify({ id: 1, [method]: params }) };
  const reply = await (await fetch(`${edge}/v1/rpc`, request)).json();
  assert.equal(reply.error, undefined);
  return reply[method];
}

/** Creates a room of `user` and its owner bob, and returns a function that publishes there as bob. */
export async function roomWith(user: string, room: string): Promise<(text: string, more?: object) => Promise<string>> {
  await rpc("bob", "room_create", { room, members: [user] });
  return async (text, more) => (await rpc("bob", "publish", { room, body: { text }, ...more }, "demo-server")).seq!;
}

/** An exception, or a warning of React, fails the test. While `network.held` is pending, the server's frames wait. */
export async function open(t: TestContext, query: Record<string, string>, options?: BrowserContextOptions, network?: { held?: Promise<void> }): Promise<Page> {
  const page = await browser.newPage({ viewport: { width: 1200, height: 640 }, reducedMotion: "reduce", ...options });
  const errors: string[] = [];
  page.on("pageerror", (error) => errors.push(error.message));
  page.on("console", (line) => line.type() === "error" && errors.push(line.text()));
  t.after(async () => {
    if (process.env.PICTURES) await page.screenshot({ path: join(process.env.PICTURES, `ui-${query.user}.png`) });
    await page.close();
    assert.deepEqual(errors, []);
  });

  if (network) await page.routeWebSocket(/v1\/ws/, (socket) => socket.connectToServer().onMessage((frame) => Promise.resolve(network.held).then(() => socket.send(frame))));
  await page.goto(`${site}?${new URLSearchParams({ edge, ...query })}`);
  return page;
}

export const button = (within: Page | Locator, name: string | RegExp): Locator => within.getByRole("button", { name, exact: true });
export const message = (within: Page | Locator, text: string): Locator => within.locator(".tc-message:not(.tc-pending)").filter({ hasText: text });

export async function type(within: Page | Locator, text: string): Promise<void> {
  await within.locator("textarea").fill(text);
  await within.locator("textarea").press("Enter");
}

export async function audit(page: Page): Promise<void> {
  await page.evaluate(axe.source);
  const { violations } = await page.evaluate<axe.AxeResults>('axe.run({ resultTypes: ["violations"] })');
  assert.deepEqual(violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`)), []);
}
