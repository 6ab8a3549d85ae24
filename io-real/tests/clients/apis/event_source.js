// Chromium runs the manual's example of an EventSource, from a page of another origin than the edge's.
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { chromium } from "playwright-core";

const settings = JSON.parse(readFileSync(0, "utf8"));
const manual = readFileSync(new URL("../../../../docs/clients/sse.md", import.meta.url), "utf8");
const example = /```js\n(.*?)```/s.exec(manual)[1];
const args = ["--disable-gpu", "--disable-background-networking", "--no-proxy-server"];
const browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args });
const context = await browser.newContext();

async function openPage() {
  const site = createServer((_, response) => response.end("<!doctype html>")).listen(0, "127.0.0.1");
  await once(site, "listening");
  site.unref();
  const page = await context.newPage();
  await page.goto(`http://127.0.0.1:${site.address().port}/`);
  return page;
}

// Runs in the page. The revocation closes the stream, and the browser resumes it with the new cookie.
async function follow({ url, first, next, server, example }) {
  const send = (method, path, token, body) =>
    fetch(`${url}/v1${path}`, { method, body: JSON.stringify(body), headers: { Authorization: `Bearer ${token}` }, credentials: "include" });
  const publish = (body) => send("POST", "/rooms/general/messages", server, { body });
  const seen = { bodies: [], connects: 0 };
  const start = new (async () => {}).constructor("url", "token", "show", `${example}return events;`);
  await publish("before");
  const events = await start(url, first, ({ body }) => seen.bodies.push(body));
  const event = (name) => new Promise((resolve) => events.addEventListener(name, resolve, { once: true }));
  events.addEventListener("connect", () => seen.connects++);
  await event("live");
  await send("PUT", "/events-cookie", next);
  await Promise.all([event("error"), send("POST", "/revocations", server, { user: "bob" })]);
  await Promise.all([event("live"), publish("between")]);
  await publish("after");
  while (seen.bodies.length < 3) await event("message");
  return seen;
}

const status = (page, path) =>
  page.evaluate(async (url) => (await fetch(url, { credentials: "include" })).status, settings.url + path);

try {
  const page = await openPage();
  const seen = await page.evaluate(follow, { ...settings, example });
  const otherOrigin = await status(await openPage(), "/v1/rooms/general/events");
  console.log(JSON.stringify({ ...seen, otherOrigin, otherRoute: await status(page, "/v1/rooms/general/messages") }));
} finally {
  await browser.close();
}
