// The members that need a feature. An edge without it would ignore them, so no command that has one is sent there.
import { hasConditions } from "./conditions.js";
import { refusal, type ServerError } from "./errors.js";
import type { Feature } from "./protocol.js";

export function featuresFor(method: string, params: object): Feature[] {
  const { mentions, markers, hidden } = params as { mentions?: string[]; markers?: boolean; hidden?: boolean };
  const needsPeople = method === "edit" ? mentions : mentions?.length || markers || (method === "rooms" && hidden);
  return [...(hasConditions(method, params) ? ["conditions"] : []), ...(needsPeople ? ["people"] : [])];
}

/** The refusal of a command that needs more than the `listed` features. */
export function unsupported(method: string, params: object, listed: readonly Feature[] = []): ServerError | undefined {
  const missing = featuresFor(method, params).find((feature) => !listed.includes(feature));
  if (missing) return refusal("unsupported", `the server lacks the feature "${missing}", and would ignore options of ${method}: upgrade it, or omit them`);
}
