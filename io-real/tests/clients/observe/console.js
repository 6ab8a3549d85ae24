// Chromium on the console. For each line of standard input it prints what the page shows, after a screenshot if PICTURES is set.
import { createInterface } from "node:readline";
import { chromium } from "playwright-core";

const args = ["--disable-gpu", "--disable-background-networking", "--no-proxy-server"];
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args });
const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
const [errors, requests] = [[], new Set()];
page.on("pageerror", (error) => errors.push(String(error)));
page.on("console", (message) => message.text().includes("Content Security") && errors.push(message.text()));
page.on("request", (request) => requests.add(`${request.method()} ${new URL(request.url()).origin}`));

// Runs in the page.
function read() {
  const all = (selector, within = document) => [...within.querySelectorAll(selector)];
  const rows = (table) => [...table.rows].slice(1).map((row) => [...row.cells].map((cell) => cell.textContent));
  const plot = (figure) => [figure.querySelector("h2").textContent, all("path", figure).map((path) => path.getAttribute("d"))];
  return {
    ...Object.fromEntries(all("table").map((table) => [table.id, rows(table)])),
    state: document.querySelector("#state").textContent,
    verdict: document.querySelector("#verdict").textContent,
    problems: all("#problems li").map((item) => item.textContent),
    red: all("#problems .bad").map((item) => item.textContent),
    balancer: document.querySelector("#balancer").textContent,
    legends: all("figcaption span").map((span) => span.textContent),
    plots: Object.fromEntries(all("figure:has(h2)").map(plot)),
    images: all("img").length,
    overflows: document.documentElement.scrollWidth > innerWidth,
  };
}

try {
  for await (const line of createInterface({ input: process.stdin })) {
    const { open, metrics, width, picture } = JSON.parse(line);
    if (metrics) await page.route("**/metrics", (route) => route.fulfill({ body: metrics.length > 1 ? metrics.shift() : metrics[0] }));
    if (open) await page.goto(open);
    if (width) await page.setViewportSize({ width, height: 800 });
    if (picture && process.env.PICTURES) await page.screenshot({ path: `${process.env.PICTURES}/${picture}.png`, fullPage: true });
    console.log(JSON.stringify({ ...(await page.evaluate(read)), errors, requests: [...requests] }));
  }
} finally {
  await browser.close();
}
