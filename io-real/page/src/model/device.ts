// This browser as a device for encrypted rooms. `tigerchat dev --encryption` serves the package.
import type { Client } from "tigerchat";
import type * as Package from "tigerchat-e2ee";
import type { Host } from "./host.js";

const MISSING = "Encrypted rooms need the package tigerchat-e2ee. Build it, and pass its folder to `tigerchat dev --encryption`.";

export class Device {
  encryption?: Package.Encryption;
  /** Why there is none. */
  problem = "The keys are loading.";
  linkCode?: string;
  readonly #client: Client;
  readonly #host: Host;
  #attempt?: AbortController;

  constructor(client: Client, host: Host) {
    this.#client = client;
    this.#host = host;
    client.on("state", ({ status }) => status === "connected" && !this.#attempt && void this.open());
  }

  /** A room stays encrypted for this window, so that it takes no plain text while it loads after a reload. */
  isEncrypted(room: string, isListedSo = false): boolean {
    const isKnown = isListedSo || Boolean(this.encryption?.isEncrypted(room));
    try {
      if (isKnown) sessionStorage.setItem(`encrypted ${room}`, "true");
      return sessionStorage.getItem(`encrypted ${room}`) !== null;
    } catch {
      return isKnown;
    }
  }

  require(): Package.Encryption {
    if (!this.encryption) throw new Error(this.problem);
    return this.encryption;
  }

  async open(newIdentity = false): Promise<void> {
    this.#attempt?.abort();
    const { signal } = (this.#attempt = new AbortController());
    try {
      const url = new URL("dev/encryption/dist/standalone.js", location.href).href;
      const { encryption } = (await import(url).catch(() => Promise.reject(new Error(MISSING)))) as typeof Package;
      const onLinkCode = (code: string): void => this.#lack("You have another device. Choose Encryption in a room there, and enter this code.", code);
      this.encryption = await encryption(this.#client, { signal, newIdentity, onLinkCode });
      this.linkCode = undefined;
      this.encryption.on("closed", ({ error }) => this.#lack(error.message));
      this.encryption.on("identity_changed", ({ user }) => this.#host.report(`The safety number of ${user} has changed.`));
      this.encryption.on("unreachable", ({ user }) => this.#host.report(`${user} has never opened this page, and cannot read what is sent now.`));
      this.#host.changed();
    } catch (error) {
      if (!signal.aborted) this.#lack((error as Error).message);
    }
  }

  #lack(problem: string, linkCode?: string): void {
    this.encryption = undefined;
    this.problem = problem;
    this.linkCode = linkCode;
    this.#host.changed();
  }
}
