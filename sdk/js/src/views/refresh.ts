// Reads old copies again, so that erasures, retention and lost access reach a room that the user never opens again.
import type { Client } from "../client.js";
import { ClientError, isTemporary, type TigerChatError } from "../errors.js";
import { InboxList, type InboxValue } from "./inbox-state.js";
import { PAGE_MAX, Pages } from "./pages.js";
import type { Copy } from "./recent.js";
import { TimelineState, type WindowCopy } from "./timeline-state.js";
import { WindowLoader } from "./window.js";

const CHECK_MS = 10_000;
const ROOMS_MAX = 100;
/** A room may have grown since its copy was made. */
const SIZE_MIN = 30;

/** Returns a function that stops the refreshing. */
export function refreshCopies(client: Client): () => void {
  const running = new AbortController();
  let timer = setTimeout(() => void check(), CHECK_MS);

  async function check(): Promise<void> {
    for (const copy of client.recent.due()) {
      if (client.state.status !== "connected") break;
      try {
        client.recent.replace(copy, await (copy.room === undefined ? readInbox(client, copy) : readWindow(client, copy, running.signal)));
      } catch (error) {
        // Without a refusal, the copy stays due.
        if (!(error instanceof ClientError || isTemporary(error as TigerChatError))) client.recent.replace(copy, undefined);
      }
    }
    if (!running.signal.aborted) timer = setTimeout(() => void check(), CHECK_MS);
  }

  return () => {
    running.abort();
    clearTimeout(timer);
  };
}

async function readInbox(client: Client, copy: Copy): Promise<InboxValue> {
  const list = new InboxList(copy.value as InboxValue);
  const limit = Math.min(Math.max(list.value.rooms.length, SIZE_MIN), ROOMS_MAX);
  list.beginListing();
  list.endListing([await client.call("rooms", { limit })], limit);
  return list.value;
}

async function readWindow(client: Client, { name, room, value }: Copy, signal: AbortSignal): Promise<WindowCopy> {
  const [thread, replies, notices] = name.split(" ").slice(-3);
  const selection = { thread: thread === "0" ? undefined : thread, replies: replies === "true", notices: notices === "true" };
  const pageSize = Math.min(Math.max((value as WindowCopy).rows.length, SIZE_MIN), PAGE_MAX);
  const pages = new Pages({ ...selection, client, room: room!, pageSize }, signal);
  const state = new TimelineState(pageSize, selection);
  state.cluster = client.cluster;

  await new WindowLoader(pages, state).replace(await pages.open("end"));
  return state.copy(pageSize);
}
