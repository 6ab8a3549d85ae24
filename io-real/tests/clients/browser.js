// Chromium on a page of its own origin, or on the demo page. It prints what the page could do.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { chromium } from "playwright-core";

const { demoPage, ...edge } = JSON.parse(readFileSync(0, "utf8"));
const args = ["--no-sandbox", "--disable-gpu", "--disable-background-networking", "--no-proxy-server"];
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args });
const page = await browser.newPage();

async function useDemoPage() {
  const errors = [];
  page.on("pageerror", (error) => errors.push(String(error)));
  await page.goto(demoPage);
  await page.locator(".tc-state[data-state=connected]").waitFor();
  await page.locator("#name").fill("虎".repeat(86));
  await page.locator("#name").press("Enter");
  return { errors, notice: await page.getByText("255 bytes").textContent() };
}

// Runs in the page.
async function useEdge({ port, linePort, token }) {
  const headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
  const body = JSON.stringify({ id: 1, whoami: {} });
  const fetched = await fetch(`http://127.0.0.1:${port}/v1/rpc`, { method: "POST", headers, body }).then(
    async (response) => (await response.json()).whoami.user,
    () => "refused",
  );
  const socket = new WebSocket(`ws://127.0.0.1:${port}/v1/ws`, "tigerchat.v1.json");
  socket.onopen = () => socket.close(1000);
  const closed = await new Promise((resolve) => (socket.onclose = ({ code }) => resolve(code)));
  const lines = { method: "POST", mode: "no-cors", body: "join smuggled\nsend from a page\n" };
  await fetch(`http://127.0.0.1:${linePort}/`, lines).catch(() => {});
  return { fetched, closed };
}

async function useOwnPage() {
  const site = createServer((_, response) => response.end("<!doctype html>")).listen(0, "127.0.0.1");
  await once(site, "listening");
  // All ports of a host share its cookies.
  const cookie = (name) => ({ name, value: "x".repeat(2700), url: "http://127.0.0.1" });
  await page.context().addCookies(["a", "b", "c", "d"].map(cookie));
  await page.goto(`http://127.0.0.1:${site.address().port}/`);
  site.unref();
  return page.evaluate(useEdge, edge);
}

try {
  console.log(JSON.stringify(await (demoPage ? useDemoPage() : useOwnPage())));
} finally {
  await browser.close();
}
