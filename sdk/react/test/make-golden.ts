// The generator of the golden IndexedDB databases. Its argument is the folder `sdk` of the release. It never overwrites the file.
import { writeFileSync } from "node:fs";
import { GOLDEN, launch, openPage, PENDING, RECORDS, SENT_KEY, TEXTS } from "./stores.js";

const browser = await launch();
try {
  const page = await openPage(browser, process.argv[2]!);
  await page.evaluate(
    async ({ pending, key, records, texts }) => {
      const outbox = stores.browserStore("ada");
      await outbox.add({ id: "sent", key, method: "publish", params: { room: "team", body: "sent" } });
      for (const entry of JSON.parse(pending)) await outbox.add(entry);
      await outbox.remove("sent");
      // A second tab marks the entries as copied.
      await stores.browserStore("ada").load();

      const device = stores.indexedDbStore("ada");
      await device.apply(Object.entries(records).map(([key, value]) => ({ type: "put", key, value })));
      await device.apply(texts.map((text) => ({ type: "text", text })));
    },
    { pending: JSON.stringify(PENDING), key: SENT_KEY, records: RECORDS, texts: TEXTS },
  );
  writeFileSync(GOLDEN, `${JSON.stringify(await page.context().storageState({ indexedDB: true }))}\n`, { flag: "wx" });
} finally {
  await browser.close();
}
