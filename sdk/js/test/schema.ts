// The comparison of the hand-written types with the schema. It runs in the compiler, whose error names the field.
import type * as wire from "../dist/generated/wire.js";
import type { Json, Method, Params, Push, Result, Session } from "../dist/protocol.js";

/** The short form of `floors`, which only JSON has, and the fields that the SDK sets itself. */
type LocalField = "floor" | "verified" | "unreadable" | "blocked" | "identity" | "approved" | "forwarded_by";

/** The paths at which `Ours` has a field that `Schema` lacks, or a value that `Schema` does not allow. */
type Mismatches<Ours, Schema, Path extends string> =
  [NonNullable<Json>] extends [Schema] ? never
  : Ours extends readonly (infer Item)[] ? (Schema extends readonly (infer Other)[] ? Mismatches<Item, Other, Path> : Path)
  : Ours extends string | number | boolean ? (Ours extends Schema ? never : Path)
  : Ours extends object ? FieldMismatches<Ours, Schema, Path, Exclude<keyof Ours, LocalField>>
  : Path;

type FieldMismatches<Ours, Schema, Path extends string, Name extends keyof Ours> =
  Name extends keyof Schema
    ? Mismatches<NonNullable<Ours[Name]>, NonNullable<Schema[Name]>, `${Path}.${Name & string}`>
    : `${Path}.${Name & string}`;

/** Compiles only if both unions have the same members. */
type AssertSame<Found extends Expected, Expected extends Copy, Copy = Found> = Found;

type OfParams = { [M in Method]: Mismatches<Params<M>, wire.Methods[M][0], M> }[Method];
type OfResults = { [M in Method]: Mismatches<Result<M>, wire.Methods[M][1], M> }[Method];

export type Checks = [
  AssertSame<Method, keyof wire.Methods>,
  // JSON also takes a name for a member, and a boolean for the seconds of a mute.
  AssertSame<OfParams, "room_create.members" | "member_set.muted">,
  AssertSame<OfResults, never>,
  AssertSame<Mismatches<Push, wire.Push, "push">, never>,
  AssertSame<Mismatches<Session, wire.Session, "connect">, never>,
  // The comparison finds a wrong type and an unknown field, also within a list.
  AssertSame<Mismatches<{ head: number; messages: { sender?: string }[] }, wire.Page, "page">, "page.head" | "page.messages.sender">,
  AssertSame<Mismatches<{ limit?: string }, wire.ChangesRequest, "changes">, "changes.limit">,
];
