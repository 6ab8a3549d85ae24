import type { Client } from "tigerchat";
import type { Approve } from "./port.js";
import type { Store } from "./stores/store.js";

/** A new device of a user who has others needs `recoveryKey`, `onLinkCode` or `newIdentity`. A device that has an identity ignores them. */
export interface EncryptionOptions {
  /** In a browser, the default is IndexedDB under a name for the user, the tenant and the deployment. */
  store?: Store;
  recoveryKey?: string;
  /** Receives the code for `linkDevice` on another device, for which `encryption` then waits. */
  onLinkCode?: (code: string) => void;
  /** Removes the user's other devices. Peers see a changed identity. */
  newIdentity?: boolean;
  /** A name for this device, which only the user's devices can read. It is cut to 100 bytes. */
  deviceLabel?: string;
  /** A user's eleventh device replaces the least recently used, if that has been unused for this long. The default is 30. */
  evictAfterDays?: number;
  /** Starts a new device in the locked store of a removed one, with the identity that the store has kept. */
  unlock?: boolean;
  /** Accepts a server that has nothing of the store, such as an old backup that was restored at a new address. */
  adopt?: boolean;
  /** Is asked before anything is encrypted for a room's new readers. Unless it gives `true`, the waiting messages fail. */
  approve?: Approve;
  /** With `false`, the device neither asks for missed messages nor supplies any. */
  resend?: boolean;
  /** Closes it, also while it waits to be linked. */
  signal?: AbortSignal;
  /** The URL or the content of `tigerchat-e2ee/device.wasm`, for a bundler that does not find it. */
  wasm?: URL | string | Uint8Array;
}

export function addressOf(client: Client): string {
  return [...client.urls].sort().join(" ");
}

/** The options in the form that the WebAssembly device takes. */
export function deviceOptions(client: Client, options: EncryptionOptions): Record<string, unknown> {
  return {
    address: addressOf(client),
    tenant: client.tenant,
    recovery_key: options.recoveryKey,
    link: Boolean(options.onLinkCode),
    new_identity: options.newIdentity,
    label: options.deviceLabel,
    evict_after_days: options.evictAfterDays,
    unlock: options.unlock,
    adopt: options.adopt,
    without_resending: options.resend === false,
    approval: Boolean(options.approve),
  };
}
