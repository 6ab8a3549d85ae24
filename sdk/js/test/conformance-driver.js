// The driver for the shared conformance suite: docs/internals/testing/sdk-drivers.md.
import { createInterface } from "node:readline";
import { Client, fileStore, Members, RoomView, ServerError } from "tigerchat";
import { download, upload } from "tigerchat/attachments";
import { Admin, mintToken } from "tigerchat/server";

const report = (type, members) => process.stdout.write(`${JSON.stringify({ type, ...members })}\n`);
const codeOf = (error) => (error instanceof ServerError ? error.code : 0);

let client;
const tokenRequests = [];
const subscriptions = new Map();
const entryIds = new Map();
const views = new Map();
const unqueuedChanges = [];
let storeLoaded;
let paused;
let resume;

async function answer(id, work) {
  try {
    report("result", { id, result: await work() });
  } catch (error) {
    report("error", { id, code: codeOf(error), name: error.reason, home: error.details?.home, message: error.message });
  }
}

async function follow(room, name, start) {
  const controller = new AbortController();
  const { signal } = controller;
  subscriptions.set(`${room} ${name}`, controller);
  try {
    for await (const update of await client.subscribe(room, { ...start, signal })) {
      await paused;
      if (signal.aborted) return;
      if (update.type === "event") report("event", { room, name, ...update.event });
      else report(update.type, { room, name, reason: update.reason, first: update.first });
    }
  } catch (error) {
    if (!signal.aborted) report("ended", { room, name, code: error.reason === "chain_mismatch" ? "chain" : codeOf(error) });
  }
}

function openView(name, view) {
  const opened = { view, value: view.current, stop: view.watch((value) => (opened.value = value)) };
  views.set(name, opened);
}

function describeMessage({ error, edited, unreadReplies, changes, ...rest }) {
  const listed = changes?.map(({ method, status, error }) => ({ method, status, code: codeOf(error) }));
  return { ...rest, code: codeOf(error), edited: Boolean(edited), unread_replies: unreadReplies, changes: listed };
}

function describe({ error, messages, hasOlder, hasNewer, hasMore, firstUnread, ...rest }) {
  const listed = messages?.map(describeMessage);
  return { ...rest, code: codeOf(error), messages: listed, has_older: hasOlder, has_newer: hasNewer, has_more: hasMore, first_unread: firstUnread };
}

/** A file store whose loading the command `failed` can wait for. */
function openStore(path) {
  const store = fileStore(path);
  const { load } = store.clientRecords;
  storeLoaded = new Promise((resolve) => (store.clientRecords.load = () => load().finally(() => setImmediate(resolve))));
  return store;
}

/** Entries are stored in the order of their calls. Those of an earlier run come before the store has loaded. */
function onOutbox({ type, entry }) {
  if (type !== "queued" || entry.method === "publish" || entry.replaces || unqueuedChanges.length === 0) return;
  const id = unqueuedChanges.shift();
  entryIds.set(id, entry.id);
  report("queued", { id });
}

const onView = (work) => (command) => answer(command.id, () => work(views.get(command.view), command));

const commands = {
  connect({ edges, outbox, verify, user }) {
    const token = () => new Promise((resolve) => {
      tokenRequests.push(resolve);
      report("token_request");
    });
    client = new Client({ url: edges, token, verify, user, store: outbox ? openStore(outbox) : undefined });
    void Promise.resolve(storeLoaded).then(() => client.on("outbox", onOutbox));
    client.on("state", ({ status, error }) => report("state", { state: status, code: error && codeOf(error) }));
  },
  token: ({ token }) => tokenRequests.shift()?.(token),
  subscribe: ({ room, name, since, last }) => follow(room, name, { since, last }),
  unsubscribe: ({ room, name }) => subscriptions.get(`${room} ${name}`)?.abort(),
  publish({ id, room, body, mentions, attachment }) {
    const onQueued = (entry) => {
      entryIds.set(id, entry.id);
      report("queued", { id });
    };
    answer(id, () => client.publish(room, body, { mentions, attachments: attachment && [attachment], onQueued }));
  },
  cancel: ({ id, target }) => answer(id, async () => ({ cancelled: await client.cancel(entryIds.get(target)) })),
  read: ({ id, room, seq }) => answer(id, () => client.read(room, seq)),
  change({ id, method, room, seq, body, emoji, remove }) {
    unqueuedChanges.push(id);
    answer(id, () => client[remove ? "unreact" : method](room, seq, method === "edit" ? body : emoji));
  },
  set_token: ({ id, token }) => answer(id, () => client.setToken(token)),
  background: ({ id, background }) => answer(id, () => client.setBackground(Boolean(background))),
  logout: ({ id }) => answer(id, () => client.logout()),
  failed: ({ id }) => answer(id, async () => {
    await storeLoaded;
    return { failed: client.failed.map(({ entry, error }) => ({ id: entry.id, room: entry.params.room, body: entry.params.body, code: codeOf(error) })) };
  }),
  failed_retry: ({ id, entry }) => answer(id, async () => ({ entry: await client.retry(entry) })),
  failed_cancel: ({ id, entry }) => answer(id, async () => ({ cancelled: await client.cancel(entry) })),
  timeline({ id, view, room, thread, page_size, limit, at, replies, notices, background }) {
    answer(id, () => openView(view, client.timeline(room, { thread, pageSize: page_size, limit, at, replies, notices, background })));
  },
  room: ({ id, view, room }) => answer(id, () => openView(view, new RoomView(client, room))),
  members: ({ id, view, room, page_size }) => answer(id, () => openView(view, new Members(client, room, { pageSize: page_size }))),
  inbox: ({ id, view, page_size }) => answer(id, () => openView(view, client.inbox({ pageSize: page_size }))),
  view_get: onView(({ value }) => describe(value)),
  view_close: onView(({ stop }) => stop()),
  view_load: onView(({ view }, { side }) => view[{ older: "loadOlder", newer: "loadNewer", more: "loadMore" }[side]]()),
  view_send: onView(async ({ view }, { body, mentions, mention_room }) => ({ message: await view.send(body, { mentions, mention_room }) })),
  view_jump: onView(({ view }, { at }) => view.jumpTo(at)),
  view_background: onView(({ view }, { background }) => view.setBackground(Boolean(background))),
  view_cancel: onView(async ({ view }, { message }) => ({ cancelled: await view.cancel(message) })),
  view_retry: onView(({ view }, { message }) => view.retry(message)),
  view_read: onView(({ view }) => view.markRead()),
  upload: ({ id, room, content }) => answer(id, () => upload(client, room, new File([content], "note.txt", { type: "text/plain" }))),
  download: ({ id, room, seq, attachment }) => answer(id, async () => {
    const file = await download(client, room, attachment, { seq });
    return { content: await file.text() };
  }),
  call: ({ id, method, params }) => answer(id, () => client.call(method, params ?? {})),
  pause() {
    paused ??= new Promise((resolve) => (resume = resolve));
  },
  resume() {
    resume?.();
    paused = undefined;
  },
  mint: ({ id, ...options }) => answer(id, () => ({ token: mintToken(options) })),
  admin: ({ id, url, token, method, params, as }) => answer(id, () => new Admin({ url, token }).call(method, params ?? {}, { as })),
};

for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  commands[command.do](command);
}
await client?.close();
