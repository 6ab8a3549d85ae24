// Measures acknowledged messages per second to one room of a fresh `tigerchat dev`, as `tigerchat bench --dev` does.
// Usage: TIGERCHAT=PATH npm run bench -- [--windows 1,64,1024] [--seconds 5] [--runs 3] [--file OUTBOX]
import { parseArgs } from "node:util";
import { Client, fileStore } from "tigerchat";
import { startDev } from "../test/dev-server.js";

const text = (fallback) => ({ type: "string", default: fallback });
const { values } = parseArgs({ options: { windows: text("1,64,1024"), seconds: text("5"), runs: text("3"), file: { type: "string" } } });
/** 100 bytes as JSON. */
const BODY = "x".repeat(98);

async function measure(window) {
  const dev = await startDev();
  const client = new Client({ url: dev.url, token: "demo:bench", pipeline: window, store: values.file ? fileStore(values.file) : undefined });
  try {
    await client.roomOpen("bench");
    const start = performance.now();
    let count = 0;
    const sender = async () => {
      for (; performance.now() - start < values.seconds * 1000; count++) await client.publish("bench", BODY);
    };
    await Promise.all(Array.from({ length: window }, sender));
    return (count * 1000) / (performance.now() - start);
  } finally {
    await client.close();
    await dev.stop();
  }
}

for (const window of values.windows.split(",").map(Number)) {
  const rates = [];
  for (let run = 0; run < values.runs; run++) rates.push(Math.round(await measure(window)));
  rates.sort((a, b) => a - b);
  console.log(`window ${window}: ${rates[rates.length >> 1]} messages/s (median of ${rates.join(", ")})`);
}
