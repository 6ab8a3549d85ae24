// The provider across renewed tokens, other users and a logout, in strict mode against a real cluster.
import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test, type TestContext } from "node:test";
import { JSDOM } from "jsdom";
import { createElement as h, StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { type Client, type ClientOptions, nodeSocket, type OpenSocket } from "tigerchat/node";
import { Admin, mintToken } from "tigerchat/server";
import { ChatProvider, useClient, useConnectionState, useFailed, useMembers, useRoom, useTimeline } from "tigerchat-react";
import { startDev } from "../../js/test/dev-server.js";

const folder = mkdtempSync(join(tmpdir(), "tigerchat-provider-"));
const dev = await startDev("--token-key", join(folder, "token.key"));
after(() => dev.stop().then(() => rmSync(folder, { recursive: true })));

const admin = new Admin({ url: dev.url, token: "demo-server:backend" });
const tokenOf = (user: string, ttl: number): string => mintToken({ user, ttl, key: readFileSync(join(folder, "token.key"), "utf8") });

/** Mounts a screen whose messages stay pending while `state.losesMessages` is set. */
async function mount(t: TestContext, room: string, useExtra = (): unknown[] => []) {
  await admin.roomCreate(room, { members: ["ada", "bob"] });
  const { window } = new JSDOM("<main></main>");
  Object.assign(globalThis, { window });
  const main = window.document.querySelector("main")!;
  const root = createRoot(main);
  t.after(() => root.unmount());

  const state = { losesMessages: true } as { losesMessages: boolean; client?: Client; send(body: string): Promise<string>; cut(code: number): void };
  const socket: OpenSocket = (url, subprotocol, events) => {
    const real = nodeSocket()(url, subprotocol, events);
    state.cut = (code) => events.close(code);
    return { send: (text) => (state.losesMessages && text.includes('"publish"')) || real.send(text), close: () => real.close() };
  };
  function Screen(): string {
    const { status, messages, send } = useTimeline(room);
    const connection = useConnectionState();
    Object.assign(state, { send, client: useClient() });
    return ["user" in connection ? connection.user : connection.status, status, messages.map((item) => `${item.author} ${item.status}`), ...useExtra()].join("|");
  }

  const render = (token: ClientOptions["token"] | null, user?: string) => root.render(h(StrictMode, null, h(ChatProvider, { url: dev.url, token, user, socket }, h(Screen))));
  const shows = (text: string) => new Promise<void>((resolve) => {
    const check = () => main.textContent === text && resolve();
    new window.MutationObserver(check).observe(main, { subtree: true, childList: true, characterData: true });
    check();
  });
  return { state, render, shows };
}

test("a renewed token keeps the client and its pending message", async (t) => {
  const { state, render, shows } = await mount(t, "renewed");
  render(tokenOf("ada", 1000));
  await shows("ada|ready|");
  const { client } = state;
  await state.send("hi");

  state.cut(1006);
  state.losesMessages = false;
  render(tokenOf("ada", 2000));
  await Promise.all([shows("ada|ready|ada sent"), new Promise((resolve) => client!.on("token_changed", resolve))]);
  assert.equal(state.client, client);
});

for (const [room, token] of [["signed", tokenOf("ada", 2000)], ["opaque", "demo:ada"]] as const) {
  test(`a new ${room} token sends the message of a client that has closed`, async (t) => {
    const { state, render, shows } = await mount(t, room);
    render(tokenOf("ada", 1000));
    await shows("ada|ready|");
    await state.send("hi");
    state.cut(3502);
    await shows("closed|failed|ada pending");

    state.losesMessages = false;
    render(token);
    await shows("ada|ready|ada sent");
    assert.equal((await admin.history(room, { current: true, consistency: "linearizable" })).messages.length, 1);
  });
}

test("another user gets another client, and without a token there is none", async (t) => {
  const { state, render, shows } = await mount(t, "users");
  render(() => "demo:ada", "ada");
  await shows("ada|ready|");
  await state.send("hi");

  state.losesMessages = false;
  render(() => "demo:bob", "bob");
  await shows("bob|ready|");
  await state.client!.flush();
  render("");
  await shows("connecting|loading|");
  assert.deepEqual([state.client, (await admin.history("users", { current: true, consistency: "linearizable" })).messages], [undefined, []]);
});

test("a screen follows the room, its members and the failed messages", async (t) => {
  const { state, render, shows } = await mount(t, "details", () => [useRoom("details").info?.title, useMembers("details").members.map(({ user }) => user), useFailed().failed.length]);
  state.losesMessages = false;
  render("demo:ada");
  await shows("ada|ready|||ada,bob|0");

  await Promise.all([admin.roomUpdate("details", { title: "Plans" }), admin.memberRemove("details", "bob"), state.send("x".repeat(17_000))]);
  await shows("ada|ready|ada failed|Plans|ada|1");
  assert.equal(await state.client!.cancel(state.client!.failed[0]!.entry.id), true);
  await shows("ada|ready||Plans|ada|0");
});
