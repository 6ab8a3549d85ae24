// The members that need a feature. An edge without it would ignore them, so no command that has one is sent there.
import { conditionsOf } from "./conditions.js";
import { refusal, type ServerError } from "./errors.js";
import type { Feature } from "./protocol.js";

export function featuresFor(method: string, params: object): Feature[] {
  const { mentions, markers, hidden, regions, detach, home, global, encrypted, basis, attachments } = params as { mentions?: string[]; [member: string]: unknown };
  const { mention_room, notify, around_unread, replies, thread, skip_blocked, keep_settings, appoint_owners } = params as Record<string, unknown>;
  const needs: Record<string, unknown> = {
    conditions: conditionsOf(method, params).length,
    people: method === "edit" ? mentions : mentions?.length || markers || (method === "rooms" && hidden),
    attention: mention_room || notify || around_unread || replies === false || (method === "read" && thread),
    accounts: skip_blocked || keep_settings || appoint_owners,
    global: regions || detach || home || global,
    encryption: encrypted || basis,
    attachments,
  };
  return Object.keys(needs).filter((feature) => needs[feature]);
}

/** The refusal of a command that needs more than the `listed` features. */
export function unsupported(method: string, params: object, listed: readonly Feature[] = []): ServerError | undefined {
  const missing = featuresFor(method, params).find((feature) => !listed.includes(feature));
  if (missing) return refusal("unsupported", 10007, `the server lacks the feature "${missing}" for this ${method}`);
}
