// The refused messages and edits, as records in the device's store. The device ignores these records.
import type { FailedEntry, Json, WireError } from "tigerchat";
import { fromQueued } from "./drafts.js";
import { toError } from "./errors.js";
import type { Draft, Event, Outcome } from "./messages.js";
import type { Write } from "./stores/store.js";

const KEY_PREFIX = "failed/";

export interface Failure {
  id: string;
  draft: Draft;
  error: WireError;
  /** Unix milliseconds. */
  time: number;
}

export function toFailedDraft(id: string, draft: Draft | undefined, outcome: Outcome): Failure | undefined {
  const isRefused = "Err" in outcome && outcome.Err.name !== "cancelled";
  return isRefused && typeof draft?.body === "string" ? { id, draft, error: outcome.Err, time: Date.now() } : undefined;
}

/** The failure in the form of the client's `failed`, with the plain body. */
export function toFailedEntry({ id, draft, error }: Failure): FailedEntry {
  const params = { room: draft.room, body: JSON.parse(draft.body!) as Json };
  const parent = draft.parent ? String(draft.parent) : undefined;
  return {
    entry: draft.is_edit ? { id, method: "edit", params: { ...params, seq: parent! } } : { id, method: "publish", params: { ...params, parent } },
    error: toError(error),
  };
}

/** The records for the drafts that these events end with a refusal. */
export function failureWrites(events: Event[], pending: ReadonlyMap<string, Draft>): Write[] {
  const queued = new Map<string, Draft>();
  const writes: Write[] = [];
  for (const event of events) {
    if (event.type === "queued") queued.set(event.id, fromQueued(event));
    const failure = event.type === "done" && toFailedDraft(event.id, pending.get(event.id) ?? queued.get(event.id), event.outcome);
    if (failure) writes.push({ type: "put", key: KEY_PREFIX + failure.id, value: JSON.stringify(failure) });
  }
  return writes;
}

export function failureRemoval(id: string): Write {
  return { type: "delete", prefix: KEY_PREFIX + id };
}

/** Oldest first. */
export function readFailures(records: Record<string, string>): Failure[] {
  const found = Object.entries(records).filter(([key]) => key.startsWith(KEY_PREFIX));
  return found.map(([, json]) => JSON.parse(json) as Failure).sort((a, b) => a.time - b.time);
}
