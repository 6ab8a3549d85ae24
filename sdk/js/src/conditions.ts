// The conditions of a write: `epoch` and `expect_seq`. An edge without the feature ignores them, so none is sent to it.
import { ClientError } from "./errors.js";
import { CONDITIONAL } from "./generated/methods.js";
import type { Conditions, U64 } from "./protocol.js";

/** The conditions in `params` that need the feature. Every edge checks the `expect_seq` of a publish. */
export function conditionsOf(method: string, { epoch, expect_seq }: Conditions): unknown[] {
  if (!CONDITIONAL.has(method)) return [];
  return (method === "publish" ? [epoch] : [epoch, expect_seq]).filter((value) => value !== undefined && value !== null);
}

/** Throws for a condition such as NaN, which JSON would turn into an absent one. */
export function checkConditions(method: string, params: object): void {
  if (conditionsOf(method, params).every((value) => /^\d+$/.test(String(value)))) return;
  throw new ClientError("invalid_argument", "epoch and expect_seq must be whole numbers");
}

/** Adds the epoch if the method takes one and the caller gave none. */
export function withEpoch(method: string, params: Conditions, epoch: U64 | undefined): object {
  return epoch !== undefined && CONDITIONAL.has(method) ? { ...params, epoch: params.epoch ?? epoch } : params;
}
