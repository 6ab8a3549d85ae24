// The driver for the shared conformance suite: docs/internals/testing/sdk-conformance.md.
import { createInterface } from "node:readline";
import { Client, fileStore, ServerError } from "tigerchat";
import { Admin, mintToken } from "tigerchat/server";

const report = (type, members) => process.stdout.write(`${JSON.stringify({ type, ...members })}\n`);
const codeOf = (error) => (error instanceof ServerError ? error.code : 0);

let client;
const tokenRequests = [];
const subscriptions = new Map();
let paused;
let resume;

async function answer(id, work) {
  try {
    report("result", { id, result: await work() });
  } catch (error) {
    report("error", { id, code: codeOf(error), name: error.reason, message: error.message });
  }
}

async function follow(room, subscribing) {
  try {
    for await (const update of await subscribing) {
      await paused;
      if (subscriptions.get(room) !== subscribing) return;
      if (update.type === "event") report("event", { room, ...update.event });
      else report(update.type, { room, reason: update.reason, first: update.first });
    }
  } catch (error) {
    report("ended", { room, code: error.reason === "chain_mismatch" ? "chain" : codeOf(error) });
  }
}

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
  subscribe({ room, since, last }) {
    const subscribing = Promise.resolve(subscriptions.get(`closing ${room}`)).then(() => client.subscribe(room, { since, last }));
    subscriptions.set(room, subscribing);
    follow(room, subscribing);
  },
  unsubscribe({ room }) {
    subscriptions.set(`closing ${room}`, subscriptions.get(room)?.then((subscription) => subscription.close(), () => {}));
    subscriptions.delete(room);
  },
  publish: ({ id, room, body }) => answer(id, () => client.publish(room, body, { onQueued: () => report("queued", { id }) })),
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
