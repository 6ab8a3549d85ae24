// The packs, installed outside the checkout: the examples of the README and the manual in Node.js, and the React hooks and components in Chromium.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdtempSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { createRequire } from "node:module";
import { basename, join } from "node:path";
import { before, test } from "node:test";
import { fileURLToPath } from "node:url";
import { buildSync, transformSync } from "esbuild";
import { startDev } from "../../../js/test/dev-server.js";
import { browser, SLOW } from "./browser.js";
import { bodies, folder, names, pair, server, until } from "./support.js";

const sdk = (path) => fileURLToPath(new URL(`../../../${path}`, import.meta.url));
const run = (command, ...flags) => execFileSync(command, flags, { cwd: folder, encoding: "utf8", timeout: 120_000, stdio: ["ignore", "pipe", "inherit"] }).trim();

before(() => {
  writeFileSync(join(folder, "package.json"), "{}");
  const packs = run("npm", "pack", "--silent", "--ignore-scripts", ...["js", "react", "e2ee/js"].map(sdk)).split("\n");
  run("npm", "install", "--silent", "--offline", "--no-audit", "--legacy-peer-deps", ...packs);
  // These peers are installed already, and one would take a minute to compile.
  for (const [owner, name] of [["e2ee/js", "better-sqlite3"], ["react", "react"], ["react", "react-dom"]]) {
    symlinkSync(sdk(`${owner}/node_modules/${name}`), join(folder, "node_modules", name));
  }
});

test("the pack has a license text for each crate in its module", () => {
  const read = (name) => readFileSync(join(folder, "node_modules/tigerchat-e2ee/wasm", name), "utf8");
  const licenses = read("LICENSES.txt");
  for (const crate of read("DEPENDENCIES.txt").trim().split("\n")) assert(licenses.includes(crate), crate);
  for (const text of ["Mozilla Public License Version 2.0", "Copyright (c) OpenMLS Authors", "Redistributions in binary form"]) assert(licenses.includes(text), text);
});

test("the README's example runs, and runs again", () => {
  const [, example] = /```js\n(.*?)```/s.exec(readFileSync(join(folder, "node_modules/tigerchat-e2ee/README.md"), "utf8"));
  writeFileSync(join(folder, "chat.mjs"), example.replace("ws://127.0.0.1:7878", server.url));
  for (const round of ["first", "second"]) assert.equal(run(process.execPath, "chat.mjs"), "{ text: 'hi' }", round);
});

test("the manual's examples are strict TypeScript, and print what their pages show", async (t) => {
  const subpages = readdirSync(sdk("../docs/clients/encryption")).map((name) => `../docs/clients/encryption/${name}`);
  const sources = [];
  for (const page of ["../docs/clients/encryption.md", ...subpages]) {
    const [, example, output] = /```ts\n(.*?)```\n\n```text\n(.*?)\n```/s.exec(readFileSync(sdk(page), "utf8"));
    const cwd = mkdtempSync(join(folder, basename(page)));
    sources.push(join(cwd, "example.mts"));
    writeFileSync(sources.at(-1), example);

    await t.test(basename(page), subpages.includes(page) ? SLOW : {}, async (t) => {
      const fresh = await startDev();
      t.after(() => fresh.stop());
      writeFileSync(join(cwd, "example.mjs"), transformSync(example.replaceAll("http://localhost:7878", fresh.url), { loader: "ts" }).code);
      assert.equal(execFileSync(process.execPath, ["example.mjs"], { cwd, encoding: "utf8", timeout: 120_000 }).trim(), output);
    });
  }

  const flags = ["--strict", "--noEmit", "--skipLibCheck", "--module", "nodenext", "--types", "node", "--typeRoots", sdk("e2ee/js/node_modules/@types")];
  execFileSync(sdk("e2ee/js/node_modules/.bin/tsc"), [...flags, ...sources], { cwd: folder, stdio: "inherit" });
});

test("the hooks show an encrypted room, and send nothing before there is a device", async (t) => {
  copyFileSync(sdk("e2ee/js/test/page.js"), join(folder, "page.js"));
  const [script] = buildSync({ entryPoints: [join(folder, "page.js")], bundle: true, format: "esm", write: false }).outputFiles;
  const module = readFileSync(createRequire(join(folder, "page.js")).resolve("tigerchat-e2ee/device.wasm"));
  const files = { "/page.js": ["text/javascript", script.text], "/device.wasm": ["application/wasm", module] };
  const site = createServer(({ url }, response) => {
    const [type, content] = files[url] ?? ["text/html", '<main></main><script type="module" src="/page.js"></script>'];
    response.writeHead(200, { "Content-Type": type }).end(content);
  });
  await once(site.listen(0, "127.0.0.1"), "listening");
  t.after(() => site.close());

  const [{ room, ada }, user, page] = [await pair(t), ...names("cy"), await browser.newPage()];
  await ada.publish(room, "old");
  await ada.addMember(room, user);
  await page.goto(`http://127.0.0.1:${site.address().port}/?${new URLSearchParams({ url: server.url, user, room })}`);
  await page.getByText("messages: ;").waitFor();
  await assert.rejects(page.evaluate(() => window.send("early")), /no client yet/);
  await page.evaluate(() => window.start());
  const { seq } = await ada.publish(room, "typo");
  await ada.edit(room, seq, "hello");
  await page.getByText("messages: before_join,hello; last: hello").waitFor();
  await page.evaluate(() => window.send("hi"));
  await page.getByText("messages: before_join,hello,hi; last: hi").waitFor();
  assert.deepEqual(await bodies(ada, room), ["old", "hello", "hi"]);
  await ada.erase(room, seq);
  const stored = await page.evaluate((room) => window.secure.sync(room).then(() => window.secure.localHistory(room)), room);
  assert.deepEqual(stored.map(({ body }) => body), ['"hi"']);
});

test("the components work in Vite's server and in its build without settings, also after an offline restart", SLOW, async (t) => {
  const vite = await import(new URL("../../../react/node_modules/vite/dist/node/index.js", import.meta.url));
  copyFileSync(sdk("e2ee/js/test/components-page.js"), join(folder, "main.js"));
  writeFileSync(join(folder, "index.html"), '<!doctype html><main style="height: 95vh"></main><script type="module" src="/main.js"></script>');
  const address = { host: "127.0.0.1", port: 0 };
  const config = { root: folder, logLevel: "error", server: { ...address, watch: null }, preview: address };
  const { room, ada } = await pair(t);
  const page = await browser.newPage();
  page.setDefaultTimeout(120_000);
  page.on("pageerror", (error) => console.error(error));
  const click = (name) => page.getByRole("button", { name, exact: true }).click();
  const shown = (text) => page.locator(".tc-message:not(.tc-pending)").filter({ hasText: text });

  async function visit(site, query) {
    await page.goto(`${site.resolvedUrls.local[0]}?${new URLSearchParams({ url: server.url, ...query })}`);
    await page.waitForFunction(() => window.secure);
  }

  const development = await (await vite.createServer(config)).listen();
  t.after(() => development.close());
  await visit(development, { user: "developer" });

  // The server has set it for this process.
  process.env.NODE_ENV = "production";
  await vite.build(config);
  const built = await vite.preview(config);
  t.after(() => built.close());
  const [user, album] = names("cy", "album");
  await visit(built, { user });
  await ada.createRoom(album, { members: [user] });
  await ada.addMember(room, user, { role: "moderator" });

  await click(new RegExp(`^${room}`));
  await page.getByText("3 members").waitFor();
  await page.locator("[type=file]").setInputFiles({ name: "a.txt", mimeType: "text/plain", buffer: Buffer.from("plan") });
  await page.locator(".tc-uploads li:not(:has(progress))").waitFor();
  await page.locator("textarea").fill("@room Look");
  await page.locator("textarea").press("Enter");
  await until(t, ada.timeline(room), ({ messages }) => messages[0]?.mentioned);

  await click("Forward a.txt");
  await page.getByRole("dialog").getByRole("combobox").selectOption(album);
  for (const name of ["Forward", "Dismiss", "Remove a.txt", "Remove"]) await click(name);
  await shown("Look").filter({ hasNot: page.locator(".tc-file") }).waitFor();
  const { messages } = await until(t, ada.timeline(album), ({ messages }) => messages.length > 0);
  assert.equal(await (await ada.download(album, messages[0].body.attachments[0])).text(), "plan");

  await page.evaluate(() => window.client.close());
  await visit(built, { user, offline: true });
  await click(new RegExp(`^${room}`));
  await shown("Look").waitFor();
});
