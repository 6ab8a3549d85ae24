// The comparison of two tabs' logins. A leader runs the other tabs' commands on its own connection.
import type { Client } from "tigerchat";
import { EncryptionError } from "../errors.js";
import { addressOf } from "../options.js";

export interface Login {
  user?: string;
  tenant?: number;
  address: string;
  cluster?: string;
}

const CODES = { user: 20_011, tenant: 20_020, deployment: 20_021 };

export function loginOf(client: Client): Login {
  return { user: client.user, tenant: client.tenant, address: addressOf(client), cluster: client.cluster };
}

function refusal(part: keyof typeof CODES): EncryptionError {
  return new EncryptionError({ code: CODES[part], name: `store_of_other_${part}`, message: `a tab of another ${part} uses the store`, temporary: false });
}

/** The error for a tab that must not follow this leader. */
export function mismatch(own: Login, leader: Login): EncryptionError | undefined {
  if (own.user !== leader.user) return refusal("user");
  if (own.tenant !== leader.tenant) return refusal("tenant");

  const isSameCluster = own.cluster !== undefined && own.cluster === leader.cluster;
  return own.address === leader.address || isSameCluster ? undefined : refusal("deployment");
}

/** Whether the device or another tab has refused a store, because it has another owner. */
export function isOfOtherOwner(error: unknown): boolean {
  return error instanceof EncryptionError && Object.values(CODES).includes(error.code);
}
