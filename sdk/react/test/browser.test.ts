// The README's example in Chromium. Its steps share the tabs and the room, and run in order.
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { type BrowserContext, chromium, type Page, type WebSocketRoute } from "playwright-core";
import { failOver, startDev } from "../../js/test/dev-server.js";
import { serveExample } from "./project.js";

const cleanups: (() => unknown)[] = [];
const errors: string[] = [];
const offline = new Set<Page>();
const sockets = new Map<Page, WebSocketRoute[]>();
const expected: string[] = [];
let edge: string, site: string, context: BrowserContext, ada: Page, bob: Page;

before(async () => {
  const root = mkdtempSync(join(tmpdir(), "tigerchat-react-"));
  cleanups.push(() => rmSync(root, { recursive: true }));
  const dev = await startDev();
  cleanups.push(dev.stop);
  const vite = await serveExample(root, (edge = dev.url));
  cleanups.push(() => vite.close());
  site = vite.resolvedUrls!.local[0]!;
  const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium" });
  cleanups.push(() => browser.close());
  context = await browser.newContext({ viewport: { width: 480, height: 360 } });
  [ada, bob] = [await open("ada"), await open("bob")];
});

after(async () => {
  for (const cleanup of cleanups.reverse()) await cleanup();
});

async function open(user: string): Promise<Page> {
  const page = await context.newPage();
  page.on("pageerror", (error) => errors.push(error.message));
  page.on("console", (message) => message.type() === "error" && errors.push(message.text()));
  await page.routeWebSocket(/v1\/ws/, (socket) => (offline.has(page) ? socket.close() : void sockets.set(page, [socket, socket.connectToServer()])));
  await page.goto(`${site}?user=${user}`);
  await page.getByText(/[12] online/).waitFor();
  return page;
}

async function disconnect(page: Page): Promise<void> {
  offline.add(page);
  for (const socket of sockets.get(page)!) await socket.close();
  await page.getByText("reconnecting").waitFor();
}

async function send(page: Page, text: string): Promise<void> {
  await page.getByLabel("Message").fill(text);
  await page.keyboard.press("Enter");
  await page.waitForFunction(() => document.querySelector("input")!.value === "");
}

async function bothShow(...added: string[]): Promise<void> {
  expected.push(...added);
  for (const page of [ada, bob]) {
    await page.waitForFunction((list) => [...document.querySelectorAll("li")].map((row) => row.textContent.trim()).join() === list, expected.join());
  }
  assert.deepEqual(errors, []);
}

async function picture(page: Page, name: string): Promise<void> {
  if (process.env.PICTURES) await page.screenshot({ path: join(process.env.PICTURES, `react-${name}.png`) });
}

test("two tabs see each other's presence, typing and text", async () => {
  await ada.getByText("2 online").waitFor();
  await send(ada, "<b>Hello</b>");
  await bothShow("ada <b>Hello</b>");
  await bob.getByLabel("Message").fill("H");
  await ada.getByText("Typing: bob").waitFor();
  await picture(ada, "typing");
});

test("an offline tab queues and cancels messages, and catches up", async () => {
  await disconnect(ada);
  for (const text of ["From the tunnel", "Never mind"]) await send(ada, text);
  await send(bob, "Still there?");
  await bob.getByText("pending").waitFor({ state: "detached" });
  await picture(ada, "offline");
  await ada.locator("li", { hasText: "Never mind" }).getByRole("button").click();
  await ada.getByText("Never mind").waitFor({ state: "detached" });
  offline.clear();
  await bothShow("bob Still there?", "ada From the tunnel");
});

test("a closed tab's message is sent by another, in order", async () => {
  const closing = await open("ada");
  for (const page of [ada, closing]) await disconnect(page);
  await send(closing, "one");
  await closing.close();
  await send(ada, "two");
  offline.clear();
  await bothShow("ada one", "ada two");
});

test("a message that is sent during a failover appears once", async () => {
  await failOver(edge, () => send(bob, "During the failover"));
  await bothShow("bob During the failover");
  await picture(bob, "failover");
});

test("the outbox works after its database was deleted and one opening has failed", async () => {
  await ada.evaluate(async () => {
    // This comes first, because a delayed write of a view can open the database again during the deletion.
    indexedDB.open = () => {
      Reflect.deleteProperty(indexedDB, "open");
      throw new Error("injected");
    };
    await new Promise((resolve) => (indexedDB.deleteDatabase("tigerchat-outbox:ada").onsuccess = resolve));
  });
  // The reconnect reads the store.
  await disconnect(ada);
  offline.clear();
  await ada.waitForFunction(() => !Object.hasOwn(indexedDB, "open"));
  await send(ada, "Back again");
  await bothShow("ada Back again");
});

test("the example of the repository's README joins the chat", async () => {
  const page = await context.newPage();
  await page.goto(site);
  await page.getByText("ada Back again sent").waitFor();
  await send(page, "In ten lines");
  await bothShow("ada In ten lines");
});
