// The user's unconfirmed edits, reactions and erasures, as an overlay on committed messages. It does no IO.
import type { TigerChatError } from "../errors.js";
import type { OutboxEntry } from "../outbox/store.js";
import type { Committed } from "../protocol.js";
import { asErased, findReaction, type Message, type MessageChange, withBody, withReaction } from "./message.js";

/** An entry of the user that the room's committed messages do not reflect. */
export interface Unconfirmed {
  entry: OutboxEntry;
  status: "pending" | "failed";
  error?: TigerChatError;
  /** The acknowledgement, which may arrive before the room's entry. */
  result?: Committed;
}

/** The `seq` of the message that an entry changes. */
export function targetOf({ method, params }: OutboxEntry): number | undefined {
  return method === "publish" || method === "read" ? undefined : Number(params.seq);
}

/** Applying a change that the message already includes has no further effect. */
export function withChanges(committed: Message, items: Unconfirmed[]): Message {
  const changes = items.map(({ entry, status, error }) => ({ id: entry.id, method: entry.method, status, error }) as MessageChange);
  const pending = items.filter(({ status }) => status === "pending");
  return { ...pending.reduce(withChange, committed), changes };
}

function withChange(message: Message, { entry: { method, params } }: Unconfirmed): Message {
  if (message.erased) return message;
  if (method === "erase") return asErased(message);
  if (method === "edit") return { ...message, ...withBody(params.body) };
  // The server has yet to validate the entry.
  if (method !== "react" || typeof params.emoji !== "string") return message;

  const isOwn = findReaction(message.reactions, params.emoji)?.own ?? false;
  return isOwn === !params.remove ? message : { ...message, reactions: withReaction(message.reactions, params, true) };
}
