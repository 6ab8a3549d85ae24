// The transport for a store that tabs share. One tab runs the device, and the others follow it.
//
// Invariant: a tab exchanges input and events only with the latest leader, and only if that has the same login.
import type { TigerChatError } from "tigerchat";
import type { Host, HostSetup } from "../host.js";
import type { Event, Input } from "../messages.js";
import type { Discarded, Endpoint, Transport } from "../transport.js";
import { isApprover, newTabId } from "./approvals.js";
import { Election } from "./election.js";
import { Leader } from "./leader.js";
import { loginOf, mismatch } from "./login.js";
import { type Status, type TabMessage, TICK_MS, TIMEOUT_TICKS } from "./protocol.js";

/** The timeout returns to its first value when this many have passed without a takeover. */
const CALM_TIMEOUTS = 4;

export class Tab implements Transport {
  readonly id: string;
  readonly #setup: HostSetup;
  readonly #port: Endpoint;
  readonly #election: Election;
  readonly #channel: BroadcastChannel;
  /** It exists while this tab leads. */
  #leader?: Leader;
  /** The leader that this tab follows, which may be its own. */
  #followed?: { leader: string; isAdmitted: boolean };
  #term = 0;
  #wantsTurn: boolean;
  #linkCode?: string;
  /** Ticks are counted in place of time, because this tab may itself have been suspended. */
  #silentTicks = 0;
  #timeoutTicks = TIMEOUT_TICKS;
  #ticksSinceSteal = 0;

  constructor(setup: HostSetup, port: Endpoint, name: string) {
    const { approval, link, recovery_key, new_identity } = setup.options;
    this.id = newTabId(Boolean(approval));
    this.#setup = setup;
    this.#port = port;
    this.#election = new Election(setup.store, name);
    // Tabs of release 0.1.2 use the bare name. They state no login, so their commands must not arrive.
    this.#channel = new BroadcastChannel(`tabs of ${name}`);
    this.#wantsTurn = !link || Boolean(recovery_key) || Boolean(new_identity);
  }

  get host(): Host | undefined {
    return this.#leader?.host;
  }

  run(): Promise<void> {
    return this.#election.attend(this.id, async () => {
      this.#channel.onmessage = ({ data }: MessageEvent<TabMessage>) => this.#onMessage(data);
      const ticker = setInterval(() => this.#tick(), TICK_MS);
      this.#ping();
      try {
        await this.#election.run(this.#port.signal, (term, signal) => this.#lead(term, signal));
      } catch (error) {
        // The port must stop sending before the channel is closed.
        void this.#port.close(error as TigerChatError);
      } finally {
        clearInterval(ticker);
        this.#channel.close();
      }
    });
  }

  send(input: Input): void {
    if (!this.#followed?.isAdmitted) return;

    const { leader } = this.#followed;
    if (leader === this.#leader?.id) this.#leader.push(input);
    else this.#channel.postMessage({ type: "input", leader, input } satisfies TabMessage);
  }

  share(event: Discarded): void {
    this.#channel.postMessage(event);
  }

  async #lead(term: number, signal: AbortSignal): Promise<void> {
    const election = this.#election;
    const port = this.#port;
    const approval = [...(await election.openTabs()), ...port.pending.keys()].some(isApprover);
    if (signal.aborted) return;

    const broadcast = (message: TabMessage): void => {
      if (this.#leader !== leader) return;
      this.#channel.postMessage(message);
      this.#onMessage(message);
    };
    const leader = new Leader({ ...this.#setup, options: { ...this.#setup.options, approval }, device: port.device, tab: this.id, term, port, election, broadcast });
    this.#leader = leader;
    leader.announce(this.id);
    try {
      await leader.host.run(signal);
    } finally {
      this.#leader = undefined;
    }
  }

  #tick(): void {
    if (++this.#ticksSinceSteal > CALM_TIMEOUTS * this.#timeoutTicks) this.#timeoutTicks = TIMEOUT_TICKS;
    if (this.#leader) return this.#leader.tick();

    this.#ping();
    if (++this.#silentTicks <= this.#timeoutTicks) return;

    // If one step of the device takes longer than the timeout, the tabs must not interrupt each other forever.
    this.#silentTicks = 0;
    this.#ticksSinceSteal = 0;
    this.#timeoutTicks *= 2;
    this.#election.steal().catch((error: TigerChatError) => this.#port.close(error));
  }

  #ping(): void {
    const isConnected = this.#setup.client.state.status === "connected";
    this.#channel.postMessage({ type: "ping", leader: this.#followed?.leader, tab: this.id, isConnected, wantsTurn: this.#wantsTurn } satisfies TabMessage);
  }

  #onMessage(message: TabMessage): void {
    if (this.#port.signal.aborted) return;
    if (message.type === "ping") return this.#leader?.onPing(message);
    if (message.type === "status") return this.#onStatus(message);
    if (message.type === "discarded") return this.#port.onEvent(message);
    if (message.leader !== this.#followed?.leader) return;

    if (message.type === "input" && message.leader === this.#leader?.id) this.#leader.push(message.input);
    if (message.type === "question" && message.tab === this.id) void this.#port.ask(message.question);
    if (message.type === "events") for (const event of message.events) this.#onEvent(event);
  }

  #onStatus({ leader, term, login, isOwner, linkCode, admitted }: Status): void {
    if (this.#leader && leader !== this.#leader.id) {
      if (term <= this.#term) return;
      this.#election.resign();
    }
    if (term < this.#term) return;
    this.#term = term;
    this.#silentTicks = 0;

    const refusal = mismatch(loginOf(this.#setup.client), login);
    if (refusal) {
      this.#followed = undefined;
      if (isOwner && !this.#port.isStarted) void this.#port.close(refusal);
      return;
    }

    if (leader !== this.#followed?.leader) {
      this.#followed = { leader, isAdmitted: false };
      if (admitted !== this.id) this.#ping();
    }
    if (admitted === this.id && !this.#followed.isAdmitted) {
      this.#followed.isAdmitted = true;
      this.#port.onDevice();
    }
    if (linkCode) this.#onEvent({ type: "link_code", code: linkCode });
  }

  #onEvent(event: Event): void {
    this.#silentTicks = 0;
    if (event.type === "link_code") {
      this.#wantsTurn &&= !this.#leader;
      if (this.#wantsTurn || event.code === this.#linkCode) return;
      this.#linkCode = event.code;
    }

    // The leader's options or its login may have caused a failed start. This tab then tries its own.
    const failure = event.type === "stopped" ? event.error : event.type === "done" && "Err" in event.outcome && event.outcome.Err;
    const isOfStart = !this.#port.isStarted && (event.type !== "done" || !this.#port.pending.has(event.id));
    if (failure && isOfStart && !this.#leader && failure.name !== "device_removed") return;

    this.#port.onEvent(event);
  }
}
