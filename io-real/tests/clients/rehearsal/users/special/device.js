// An application with encrypted rooms. It has the framing of the SDKs' drivers, and commands of its own.
import { createInterface } from "node:readline";
import { Client } from "tigerchat";
import { attachmentsOf } from "tigerchat/attachments";
import { encryption } from "tigerchat-e2ee";
import { sqliteStore } from "tigerchat-e2ee/node";

// Longer than any outage that a step causes.
const DEADLINE_MS = 240_000;
const TIMELINE = { limit: 100_000, pageSize: 200 };

const timelines = new Map();
const tokenRequests = [];
let secure;

function print(line) {
  console.log(JSON.stringify(line));
}

function token() {
  print({ type: "token_request" });
  return new Promise((resolve) => tokenRequests.push(resolve));
}

const commands = {
  async open({ edges, user, store, recovery_key }) {
    const client = new Client({ url: edges, user, token, deadlineMs: DEADLINE_MS });
    secure = await encryption(client, { store: sqliteStore(store), recoveryKey: recovery_key ?? undefined });

    // Honest devices cause none of these.
    for (const type of ["closed", "ignored", "identity_changed"]) {
      secure.on(type, (event) => print({ ...event, type, error: event.error?.message }));
    }
    return { recovery_key: secure.recoveryKey };
  },

  create: ({ room, members }) => secure.createRoom(room, { members }),
  direct: ({ users }) => secure.openDirect(users),
  upload: ({ room, content }) => secure.upload(room, new Blob([content])),
  publish: ({ room, text, key, attachments }) => secure.publish(room, { text }, { idempotency_key: key, attachments }),
  edit: ({ room, seq, body }) => secure.edit(room, seq, body),
  erase: ({ room, seq }) => secure.erase(room, seq),
  sync: ({ room }) => secure.sync(room),

  async download({ room, seq, attachment }) {
    const blob = await secure.download(room, attachment, { seq });
    return { content: await blob.text() };
  },

  watch({ room }) {
    timelines.set(room, secure.timeline(room, TIMELINE));
    timelines.get(room).watch(() => {});
  },

  async timeline({ room }) {
    const timeline = timelines.get(room);
    if (timeline.current.hasOlder && !timeline.current.cached) await timeline.loadOlder();

    const { status, cached, hasOlder, messages } = timeline.current;
    return {
      is_complete: status === "ready" && !cached && !hasOlder,
      messages: messages.map((message) => ({ ...message, files: attachmentsOf(message.body) })),
    };
  },
};

async function run(command) {
  try {
    print({ type: "result", id: command.id, result: await commands[command.do](command) });
  } catch (error) {
    if (!error.reason) throw error;
    print({ type: "error", id: command.id, code: error.code, name: error.reason, message: error.message });
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  if (command.do === "token") tokenRequests.shift()(command.token);
  else void run(command);
}
process.exit();
