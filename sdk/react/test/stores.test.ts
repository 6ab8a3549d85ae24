// The IndexedDB databases of the golden files, and their use by two tabs. See io-real/tests/golden/README.md.
import assert from "node:assert/strict";
import { after, test } from "node:test";
import { GOLDEN, launch, openPage, PENDING, RECORDS, SENT_KEY, TEXTS } from "./stores.js";

const browser = await launch();
after(() => browser.close());

test("the golden outbox keeps its entries, their order and the key of a sent one", async () => {
  const page = await openPage(browser, "..", GOLDEN);
  const found = await page.evaluate(async () => {
    const outbox = stores.browserStore("ada");
    const isWithdrawn = await outbox.withdraw!("keyed");
    const pending = await outbox.load();
    const sentKey = await outbox.swapKey("sent", undefined, "another");
    await outbox.add({ id: "new", method: "publish", params: { room: "team", body: "new" } });
    await outbox.remove("keyed");
    return { isWithdrawn, pending, sentKey, left: (await outbox.load()).map(({ id }) => id) };
  });
  assert.deepEqual(found, { isWithdrawn: false, pending: PENDING, sentKey: SENT_KEY, left: ["marker", "new"] });
});

test("the golden store of a device keeps its records and texts, and erases a message with its edit", async () => {
  const page = await openPage(browser, "..", GOLDEN);
  const found = await page.evaluate(async () => {
    const device = stores.indexedDbStore("ada");
    const records = await device.records();
    const texts = await device.texts("team", 1, 9);
    await device.apply([{ type: "erase", room: "team", seq: 2 }]);
    return { records, texts, left: await device.texts("team", 1, 9) };
  });
  assert.deepEqual(found, { records: RECORDS, texts: TEXTS, left: TEXTS.slice(2) });
});

test("tabs share the golden store's views and failures, a retry, and a logout", async () => {
  const page = await openPage(browser, "..", "test/golden/indexed-db-records.json");
  const found = await page.evaluate(async () => {
    const socket = () => ({ send() {}, close() {} });
    const openTab = () => new stores.Client({ url: "/", token: "t", user: "ada", store: stores.browserStore("ada"), socket });
    const first = openTab();
    const second = openTab();
    const shown = await new Promise((resolve) => second.timeline("team").watch(({ cached, messages }) => cached && resolve(messages.map(({ status }) => status))));
    // This resolves when the first tab has loaded too.
    await first.timeline("team").send("more");

    await Promise.all([new Promise((resolve) => second.on("failed_changed", resolve)), first.retry(first.failed[0]!.entry.id)]);
    const failed = second.failed.length;
    await Promise.all([new Promise((resolve) => second.on("logout", resolve)), first.logout()]);
    const { status } = second.state;
    await second.close();

    const store = stores.browserStore("ada");
    return { shown, failed, status, entries: await store.load(), records: await store.clientRecords!.load() };
  });
  assert.deepEqual(found, { shown: ["sent", "failed", "pending"], failed: 0, status: "closed", entries: [], records: {} });
});

test("two tabs that retry one failed message at once queue it once", async () => {
  const page = await openPage(browser, "..", "test/golden/indexed-db-records.json");
  const found = await page.evaluate(async () => {
    const socket = () => ({ send() {}, close() {} });
    const openTab = () => new stores.Client({ url: "/", token: "t", user: "ada", store: stores.browserStore("ada"), socket });
    const tabs = [openTab(), openTab()];
    await Promise.all(tabs.map((tab) => new Promise((resolve) => tab.on("failed_changed", resolve))));

    const ids = await Promise.all(tabs.map((tab) => tab.retry(tab.failed[0]!.entry.id)));
    const retries = (await stores.browserStore("ada").load()).filter(({ replaces }) => replaces);
    return { accepted: ids.filter(Boolean).length, stored: retries.length, failed: tabs.flatMap((tab) => tab.failed) };
  });
  assert.deepEqual(found, { accepted: 1, stored: 1, failed: [] });
});

test("a tab shows the pending message of another tab, and cancels it in both", async () => {
  const page = await openPage(browser, "..");
  const found = await page.evaluate(async () => {
    const socket = () => ({ send() {}, close() {} });
    const openTab = () => new stores.Client({ url: "/", token: "t", user: "ada", store: stores.browserStore("ada"), socket });
    const first = openTab();
    const second = openTab();
    await Promise.all([first.flush(), second.flush()]);

    const outcome = first.publish("team", "hi").catch(({ reason }: { reason: string }) => reason);
    const id = await new Promise<string>((resolve) => second.timeline("team").watch(({ messages }) => messages[0] && resolve(messages[0].id)));
    return [await second.cancel(id), await outcome, first.pending, second.pending];
  });
  assert.deepEqual(found, [true, "cancelled", [], []]);
});
