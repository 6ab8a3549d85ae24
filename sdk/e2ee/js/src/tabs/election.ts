// The choice of the tab that runs the device, by a Web Lock.
//
// Invariant: the lock is taken from a tab only if the store can refuse that tab's later writes.
import { storeFailed } from "../host.js";
import { ClaimLost, type Store } from "../stores/store.js";

/** Runs the device until the signal is aborted. A later leader has no lower term. */
type Lead = (term: number, signal: AbortSignal) => Promise<void>;

function isReplaced(error: unknown): boolean {
  return error instanceof Error && (error.name === "AbortError" || error.cause instanceof ClaimLost);
}

export class Election {
  readonly #store: Store;
  readonly #name: string;
  /** The beginning of the name of the lock that each tab holds while it is open. */
  readonly #tabPrefix: string;
  #turn?: AbortController;
  #steals = false;

  constructor(store: Store, name: string) {
    this.#store = store;
    this.#name = name;
    this.#tabPrefix = `tab of ${name}\n`;
  }

  /** Makes `openTabs` list this tab until the work has ended. */
  async attend(tab: string, work: () => Promise<void>): Promise<void> {
    await navigator.locks.request(this.#tabPrefix + tab, work);
  }

  async openTabs(): Promise<string[]> {
    const { held = [] } = await navigator.locks.query();
    return held.flatMap(({ name }) => (name?.startsWith(this.#tabPrefix) ? name.slice(this.#tabPrefix.length) : []));
  }

  /** Leads whenever this tab has the lock, until the signal is aborted or the device fails. */
  async run(signal: AbortSignal, lead: Lead): Promise<void> {
    signal.addEventListener("abort", () => this.resign());
    while (!signal.aborted) {
      const turn = (this.#turn = new AbortController());
      const options = this.#steals ? { steal: true } : { signal: turn.signal };
      this.#steals = false;

      let running: Promise<void> | undefined;
      try {
        await navigator.locks.request(this.#name, options, () => (running = this.#hold(lead, turn.signal)));
      } catch (error) {
        if (!isReplaced(error)) throw error;
      }

      // A stolen lock ends the request, but not the device, whose writes now fail.
      turn.abort();
      await running?.catch(() => {});
    }
  }

  /** Stops leading, and waits behind the other tabs. */
  resign(): void {
    this.#turn?.abort();
  }

  /** Takes the lock from its holder. */
  async steal(): Promise<void> {
    const { fencing } = this.#store;
    const { held = [] } = await navigator.locks.query();
    const holder = held.find(({ name }) => name === this.#name);
    if (!fencing || !holder) return;

    // A tab of release 0.1.2 has no lock of its own, and checks no claim.
    const checksClaims = held.some(({ name, clientId }) => clientId === holder.clientId && name?.startsWith(this.#tabPrefix));
    if (!checksClaims) await fencing.disconnectOthers().catch(storeFailed);

    this.#steals = true;
    this.resign();
  }

  async #hold(lead: Lead, signal: AbortSignal): Promise<void> {
    const claim = await this.#store.fencing?.claim().catch(storeFailed);
    try {
      await lead(claim?.term ?? 0, signal);
    } finally {
      claim?.release();
    }
  }
}
