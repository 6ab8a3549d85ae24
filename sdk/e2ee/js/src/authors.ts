// The identities that have signed texts. The device decides which are approved.
import type { Port } from "./port.js";
import type { Text } from "./stores/store.js";

/** `first_use` and `confirmed` are approved. */
export type Trust = "first_use" | "confirmed" | "pending" | "replaced" | "rejected";

/** One of a user's identity keys, as this device knows it. */
export interface Identity {
  user: string;
  identity: string;
  trust: Trust;
}

/** Applies the decisions that the application has made since the texts were stored. */
export async function verify(port: Port, texts: Text[]): Promise<Text[]> {
  if (texts.length === 0) return texts;

  const verdicts = await port.run<boolean[]>({ verify: texts.map(({ author, identity, approved }) => ({ author, identity, approved })) });
  return texts.map((text, index) => ({ ...text, approved: verdicts[index] }));
}

/** Whether an application should warn that the text may not be its author's. */
export function isMarked({ identity, approved, forwarded_by }: Pick<Text, "identity" | "approved" | "forwarded_by">): boolean {
  return Boolean(forwarded_by ?? (identity && !approved));
}
