// The driver for the shared conformance suite: docs/internals/testing/sdk-conformance.md.
import { createInterface } from "node:readline";
import { Client, fileStore, ServerError } from "tigerchat";
import { Admin, mintToken } from "tigerchat/server";

const report = (type, members) => process.stdout.write(`${JSON.stringify({ type, ...members })}\n`);
const codeOf = (error) => (error instanceof ServerError ? error.code : 0);

let client;
const tokenRequests = [];
const subscriptions = new Map();
const entryIds = new Map();
const views = new Map();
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

function describe({ error, messages, hasOlder, hasNewer, hasMore, ...rest }) {
  const listed = messages?.map(({ error, edited, ...message }) => ({ ...message, code: codeOf(error), edited: Boolean(edited) }));
  return { ...rest, code: codeOf(error), messages: listed, has_older: hasOlder, has_newer: hasNewer, has_more: hasMore };
}

const onView = (work) => (command) => answer(command.id, () => work(views.get(command.view), command));

const commands = {
  connect({ edges, outbox, verify }) {
    const token = () => new Promise((resolve) => {
      tokenRequests.push(resolve);
      report("token_request");
    });
    client = new Client({ url: edges, token, verify, store: outbox ? fileStore(outbox) : undefined });
    client.on("state", ({ status, error }) => report("state", { state: status, code: error && codeOf(error) }));
  },
  token: ({ token }) => tokenRequests.shift()?.(token),
  subscribe: ({ room, name, since, last }) => follow(room, name, { since, last }),
  unsubscribe: ({ room, name }) => subscriptions.get(`${room} ${name}`)?.abort(),
  publish({ id, room, body, mentions }) {
    const onQueued = (entry) => {
      entryIds.set(id, entry.id);
      report("queued", { id });
    };
    answer(id, () => client.publish(room, body, { mentions, onQueued }));
  },
  cancel: ({ id, target }) => answer(id, async () => ({ cancelled: await client.cancel(entryIds.get(target)) })),
  read: ({ id, room, seq }) => answer(id, () => client.read(room, seq)),
  timeline: ({ id, view, room, thread, page_size, limit }) => answer(id, () => openView(view, client.timeline(room, { thread, pageSize: page_size, limit }))),
  inbox: ({ id, view, page_size }) => answer(id, () => openView(view, client.inbox({ pageSize: page_size }))),
  view_get: onView(({ value }) => describe(value)),
  view_close: onView(({ stop }) => stop()),
  view_load: onView(({ view }, { side }) => view[{ older: "loadOlder", newer: "loadNewer", more: "loadMore" }[side]]()),
  view_send: onView(async ({ view }, { body, mentions }) => ({ message: await view.send(body, { mentions }) })),
  view_cancel: onView(async ({ view }, { message }) => ({ cancelled: await view.cancel(message) })),
  view_retry: onView(({ view }, { message }) => view.retry(message)),
  view_read: onView(({ view }) => view.markRead()),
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
