// The members that need a feature. An edge without it would ignore them, so no command that has one is sent there.
import { conditionsOf } from "./conditions.js";
import { refusal, type ServerError } from "./errors.js";
import type { Feature } from "./protocol.js";

export function featuresFor(method: string, params: object): Feature[] {
  const { mentions, markers, hidden, regions, detach, home, global, encrypted, basis } = params as { mentions?: string[]; [member: string]: unknown };
  const features: Feature[] = [];
  if (conditionsOf(method, params).length > 0) features.push("conditions");
  if (method === "edit" ? mentions : mentions?.length || markers || (method === "rooms" && hidden)) features.push("people");
  if (regions || detach || home || global) features.push("global");
  if (encrypted || basis) features.push("encryption");
  return features;
}

/** The refusal of a command that needs more than the `listed` features. */
export function unsupported(method: string, params: object, listed: readonly Feature[] = []): ServerError | undefined {
  const missing = featuresFor(method, params).find((feature) => !listed.includes(feature));
  if (missing) return refusal("unsupported", `the server lacks the feature "${missing}" for this ${method}`);
}
