// The IndexedDB databases that 0.1.2 has written. See io-real/tests/golden/README.md.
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
