// A page in Chromium with the SDKs' two IndexedDB stores, and what their golden file holds.
import { resolve } from "node:path";
import { buildSync } from "esbuild";
import { type Browser, chromium, type Page } from "playwright-core";
import type { Client, OutboxEntry, OutboxStore } from "tigerchat";
import type { Store, Text } from "../../e2ee/js/src/stores/store.js";

declare global {
  const stores: { Client: typeof Client; browserStore(name: string): OutboxStore; indexedDbStore(name: string): Store };
}

export const GOLDEN = "test/golden/indexed-db-0.1.2.json";
export const SENT_KEY = "01ba60d3380070008000000000000001";
export const PENDING: OutboxEntry[] = [
  { id: "keyed", key: "01ba60d3380070008000000000000002", user: "ada", epoch: "12", method: "publish", params: { room: "team", body: { text: "hi" }, mentions: ["bob"] } },
  { id: "marker", method: "read", params: { room: "team", seq: "3" } },
];
export const RECORDS = { "room/7465616d/state": '{"epoch":12}' };
export const TEXTS: Text[] = [
  { room: "team", seq: 2, message: 2, parent: 0, author: "bob", time: "20", body: '"first"', unreadable: null },
  { room: "team", seq: 3, message: 2, parent: 0, author: "bob", time: "30", body: '"edited"', unreadable: null },
  { room: "team", seq: 4, message: 4, parent: 2, author: "cy", time: "40", body: null, unreadable: "before_join" },
];

export const launch = (): Promise<Browser> => chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium" });

/** Opens a page whose global `stores` has the code in the folder `sdk`. */
export async function openPage(browser: Browser, sdk: string, storageState?: string): Promise<Page> {
  const contents = 'export { browserStore, Client } from "tigerchat"; export { indexedDbStore } from "./e2ee/js/src/stores/indexed-db.ts";';
  const alias = { tigerchat: resolve(sdk, "js/src/index.ts") };
  const { outputFiles } = buildSync({ stdin: { contents, resolveDir: resolve(sdk) }, alias, bundle: true, globalName: "stores", write: false });

  // A database belongs to an origin, so the page needs a fixed one. No request leaves the browser.
  const page = await browser.newPage({ storageState });
  await page.route("**/*", (route) => route.fulfill({ contentType: "text/html", body: "" }));
  await page.goto("http://localhost/");
  await page.addScriptTag({ content: outputFiles[0]!.text });
  return page;
}
