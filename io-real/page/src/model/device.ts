// This browser as a device for encrypted rooms. `tigerchat dev --encryption` serves the package.
import { useEffect, useState } from "react";
import type { Client } from "tigerchat";
import type * as Package from "tigerchat-e2ee";

const MISSING = "Encrypted rooms need the package tigerchat-e2ee. Build it, and pass its folder to `tigerchat dev --encryption`.";
const UNLINKED = "You have another device. Choose Encryption in a room there, and enter this code.";

interface Keys {
  encryption?: Package.Encryption;
  /** Why there are none. */
  problem?: string;
  linkCode?: string;
}

export interface Device extends Keys {
  /** Removes the user's other devices, in place of linking this one. */
  startOver: () => void;
}

export function useDevice(client: Client, hasConnected: boolean): Device {
  const [keys, setKeys] = useState<Keys>({ problem: "The keys are loading." });
  const [newIdentity, setNewIdentity] = useState(false);

  useEffect(() => {
    const attempt = new AbortController();
    const { signal } = attempt;
    async function open(): Promise<void> {
      const url = new URL("dev/encryption/dist/standalone.js", location.href).href;
      const loaded = (await import(url).catch(() => Promise.reject(new Error(MISSING)))) as typeof Package;
      const encryption = await loaded.encryption(client, { signal, newIdentity, onLinkCode: (linkCode) => setKeys({ problem: UNLINKED, linkCode }) });
      encryption.on("closed", ({ error }) => setKeys({ problem: error.message }));
      setKeys({ encryption });
    }

    if (hasConnected) open().catch((error: Error) => signal.aborted || setKeys({ problem: error.message }));
    return () => attempt.abort();
  }, [client, hasConnected, newIdentity]);

  return { ...keys, startOver: () => setNewIdentity(true) };
}

/** A room stays encrypted for this window, so that it takes no plain text while the keys load after a reload. */
export function rememberEncrypted(room: string): void {
  try {
    sessionStorage.setItem(`encrypted ${room}`, "true");
  } catch {
    // The page works without storage.
  }
}

export function wasEncrypted(room: string): boolean {
  try {
    return sessionStorage.getItem(`encrypted ${room}`) !== null;
  } catch {
    return false;
  }
}
