// The options whose change replaces a provider's client.
import type { Client, ClientOptions } from "tigerchat";

/** A client and those that replace it under the same identity, as after an expired token, map to the same object. */
export const logins = new WeakMap<Client, object>();

/** An inline callback or list is a new object at each render, and a renewed token is a new string. Neither changes the identity. */
export function identityOf({ url, as, user, tenant, token }: ClientOptions): string {
  const subject = typeof token === "string" && (subjectOf(token) ?? user ?? token);
  return JSON.stringify([url, as, user, tenant, subject]);
}

/** The claims that name a signed token's user. They are not verified: the server decides whose token it is. */
function subjectOf(token: string): unknown[] | undefined {
  try {
    const payload = token.split(".")[1]!.replace(/-/g, "+").replace(/_/g, "/");
    const { sub, iss, tenant, server } = JSON.parse(atob(payload)) as Record<string, unknown>;
    return sub === undefined ? undefined : [sub, iss, tenant, server];
  } catch {
    return undefined;
  }
}
