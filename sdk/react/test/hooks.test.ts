// The hooks on a server, and in strict mode against a real cluster.
import assert from "node:assert/strict";
import { resolveObjectURL } from "node:buffer";
import { after, before, test } from "node:test";
import { JSDOM } from "jsdom";
import { createElement as h, type ReactElement, StrictMode } from "react";
import { hydrateRoot } from "react-dom/client";
import { renderToString } from "react-dom/server";
import { Client, nodeSocket, type OpenSocket } from "tigerchat/node";
import { attachmentsOf } from "tigerchat/attachments";
import { Admin } from "tigerchat/server";
import { ChatProvider, useBlocks, useConnectionState, useInbox, usePresence, useProfiles, useReadReceipts, useTimeline, useTyping } from "tigerchat-react";
import { useAttachment, useUploads } from "tigerchat-react/attachments";
import { useSearch } from "tigerchat-react/search";
import { startSearchMock } from "../../js/test/search-mock.js";
import { startDev } from "../../js/test/dev-server.js";

let dev: Awaited<ReturnType<typeof startDev>>;
const service = await startSearchMock();
before(async () => (dev = await startDev("--global-region=eu", "--global-peer=us", "--search", service.url)));
after(() => Promise.all([dev?.stop(), service.stop()]));

function hydrate(app: ReactElement) {
  const { window } = new JSDOM(`<main>${renderToString(app)}</main>`);
  Object.assign(globalThis, { window });
  const main = window.document.querySelector("main")!;
  const shows = (text: string) => new Promise<void>((resolve) => {
    new window.MutationObserver(() => main.textContent === text && resolve()).observe(main, { subtree: true, childList: true, characterData: true });
  });
  const errors: unknown[] = [];
  const root = hydrateRoot(main, app, { onRecoverableError: (error) => errors.push(error) });
  return { root, shows, errors };
}

function Screen({ room }: { room: string }): string {
  const texts = useTimeline(room).messages.map(({ text }) => text);
  return [useConnectionState().status, texts, useInbox().unread, usePresence(room).users, useTyping(room).users].join("|");
}

test("a server renders empty lists, and does not connect", async (t) => {
  const token = t.mock.fn(() => "t");
  assert.equal(renderToString(h(ChatProvider, { url: "/chat", token }, h(Screen, { room: "r" }))), "connecting||0||");
  await new Promise(setImmediate);
  assert.equal(token.mock.callCount(), 0);
});

test("a hook without a provider names the remedy", () => {
  assert.throws(() => renderToString(h(Screen, { room: "r" })), /ChatProvider/);
});

test("a hydrated screen follows its room and user, with one socket for each user", async (t) => {
  const { url } = dev;
  const bob = new Client({ url, token: "demo:bob" });
  t.after(() => bob.close());
  for (const room of ["a", "b"]) await bob.roomCreate(room, { members: ["ada"] }).then(() => bob.publish(room, `in ${room}`));
  const sockets = { opened: 0, closed: 0 };
  const socket: OpenSocket = (...parameters) => {
    const real = nodeSocket()(...parameters);
    sockets.opened++;
    return { send: (text) => real.send(text), close: () => (sockets.closed++, real.close()) };
  };
  const app = (user: string, room: string) => h(StrictMode, null, h(ChatProvider, { key: user, url: [url], token: () => `demo:${user}`, socket }, h(Screen, { room })));
  const { root, shows, errors } = hydrate(app("ada", "a"));
  await shows("connected|in a|2|ada|");
  root.render(app("ada", "b"));
  await shows("connected|in b|2|ada|");
  await Promise.all([shows("connected|in b,new|3|ada|"), bob.publish("b", "new")]);
  root.render(app("bob", "a"));
  await shows("connected|in a|0|bob|");
  root.unmount();
  assert.deepEqual([sockets, errors], [{ opened: 2, closed: 2 }, []]);
});

test("a hydrated screen follows profiles, receipts and blocks", async (t) => {
  const [cy, dee] = [new Client({ url: dev.url, token: "demo:cy" }), new Client({ url: dev.url, token: "demo:dee" })];
  t.after(() => Promise.all([cy.close(), dee.close()]));
  await dee.userSet({ name: "Dee" });
  await cy.roomCreate("c", { members: ["dee"] });
  await cy.publish("c", "hi");
  function People(): string {
    const { markers } = useReadReceipts("c");
    const { profiles } = useProfiles(["cy", ...markers.keys()]);
    return [[...profiles.values()].map(({ name }) => name), markers.get("dee") === "2", [...useBlocks().users]].join("|");
  }
  const { root, shows, errors } = hydrate(h(StrictMode, null, h(ChatProvider, { client: cy }, h(People))));
  await shows(",Dee|false|");
  await Promise.all([shows("Cy,Dee|true|dee"), cy.userSet({ name: "Cy" }), dee.read("c", 2), cy.block("dee")]);
  root.unmount();
  assert.deepEqual(errors, []);
});

test("a late message of a global room appears in the past", async (t) => {
  const peer = await startDev("--global-region=us", "--global-peer=eu");
  t.after(peer.stop);
  const token = "demo-relay:relay";
  const [eu, us] = [new Admin({ url: dev.url, token }), new Admin({ url: peer.url, token })];
  const carry = async (after?: string) => (await eu.import("world", (await us.export("world", "eu", after)).batch!)).position;
  await us.roomCreate("world", { kind: "open", regions: ["eu", "us"] });
  const position = await carry(await carry());
  await us.publish("world", "first");
  await eu.publish("world", "second");
  const World = () => useTimeline("world").messages.map(({ text, origin }) => `${text} in ${origin?.region}`).join();
  const { root, shows } = hydrate(h(ChatProvider, { url: dev.url, token: "demo:ada", socket: nodeSocket() }, h(World)));
  t.after(() => root.unmount());
  await shows("second in eu");
  await Promise.all([shows("first in us,second in eu"), carry(position)]);
});

test("files are uploaded, cancelled, sent and shown, and their URL ends with the erasure", async (t) => {
  const eve = new Client({ url: dev.url, token: "demo:eve" });
  t.after(() => eve.close());
  await eve.roomCreate("files");
  let hooks!: { files: ReturnType<typeof useUploads>; locked: ReturnType<typeof useUploads>; send: ReturnType<typeof useTimeline>["send"]; url?: string };
  function Files(): string {
    const [files, locked, { messages: [message], send }] = [useUploads("files"), useUploads("files", { encryption: undefined }), useTimeline("files")];
    const { status, url, blob } = useAttachment("files", message?.seq ? attachmentsOf(message.body)[0] : undefined, { seq: message?.seq });
    hooks = { files, locked, send, url };
    return [[...files.uploads, ...locked.uploads].map((item) => `${item.status} ${item.loaded}`), status, blob?.type, usePresence("files").count].join("|");
  }
  const { root, shows } = hydrate(h(StrictMode, null, h(ChatProvider, { client: eve }, h(Files))));
  t.after(() => root.unmount());
  await shows("|loading||1");
  hooks.files.remove(hooks.files.add(new Blob(["cancelled"])));
  hooks.files.add(new Blob(["<svg/>"], { type: "image/svg+xml" }));
  hooks.locked.add(new Blob(["secret"]));
  await shows("done 6,failed 0|loading||1");
  const sent = hooks.send("look", { attachments: hooks.files.attachments });
  hooks.files.clear();
  await Promise.all([sent, shows("failed 0|ready|application/octet-stream|1")]);
  const url = hooks.url!;
  assert.equal(await resolveObjectURL(url)?.text(), "<svg/>");
  await Promise.all([shows("failed 0|loading||1"), eve.erase("files", 2)]);
  root.unmount();
  assert.equal(resolveObjectURL(url), undefined);
});

test("a discarded upload ends, and a removed one can still be sent", async (t) => {
  const eve = new Client({ url: dev.url, token: "demo:eve" });
  t.after(() => eve.close());
  await eve.roomCreate("drafts");
  let files!: ReturnType<typeof useUploads>;
  function Draft(): string {
    files = useUploads("drafts");
    return [files.uploads.map(({ status }) => status), usePresence("drafts").count].join("|");
  }
  const { root, shows } = hydrate(h(ChatProvider, { client: eve }, h(Draft)));
  t.after(() => root.unmount());
  await shows("|1");

  const discarded = files.add(new Blob(["discarded"]));
  const removed = files.add(new Blob(["removed"]));
  await shows("done,done|1");
  const { attachments } = files;

  const { mock } = t.mock.method(eve, "call");
  files.discard(discarded);
  files.remove(removed);
  await Promise.all([shows("|1"), ...mock.calls.map(({ result }) => result)]);

  await assert.rejects(eve.publish("drafts", "", { attachments: attachments.slice(0, 1) }), { reason: "attachment_unknown" });
  await eve.publish("drafts", "", { attachments: attachments.slice(1) });
});

test("a search follows its query, and loads more", async (t) => {
  let loadMore!: () => void;
  function Hits({ query }: { query?: string }): string {
    const found = useSearch({ query, has_attachments: true });
    loadMore = found.loadMore;
    return [found.partial ? "partial" : found.status, found.hits.map(({ text }) => text), found.hasMore].join("|");
  }
  const app = (query?: string) => h(StrictMode, null, h(ChatProvider, { url: dev.url, token: "demo:ada", socket: nodeSocket() }, h(Hits, { query })));
  const { root, shows } = hydrate(app("cat"));
  t.after(() => root.unmount());
  await shows("ready|cat 1|true");
  loadMore();
  await shows("ready|cat 1,cat 2|false");
  for (const [query, text] of [["refused", "failed||false"], [" ", "ready||false"], [undefined, "ready|any 1|true"], ["dog", "ready|dog 1|true"]] as const) {
    root.render(app(query));
    await shows(text);
  }

  root.render(app("outage"));
  await shows("partial|outage 1|true");
  loadMore();
  await shows("partial|outage 1,outage 2|false");
});
