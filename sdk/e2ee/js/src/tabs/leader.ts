// One run of the device on behalf of all tabs.
//
// Invariant: a tab with `approve` is admitted only to a device that asks for approval.
import { Host, type HostSetup } from "../host.js";
import type { Event, Input } from "../messages.js";
import type { Endpoint } from "../transport.js";
import { isApprover, type Question, tabsToAsk } from "./approvals.js";
import type { Election } from "./election.js";
import { loginOf } from "./login.js";
import { type Ping, type TabMessage, TIMEOUT_TICKS } from "./protocol.js";

interface LeaderSetup extends HostSetup {
  tab: string;
  term: number;
  port: Endpoint;
  election: Election;
  /** Sends to all tabs, including this one. */
  broadcast: (message: TabMessage) => void;
}

export class Leader {
  readonly id = crypto.randomUUID();
  readonly host: Host;
  readonly #setup: LeaderSetup;
  /** The unanswered question of each room, and the tabs that have it. */
  readonly #questions = new Map<string, { question: Question; asked: Set<string> }>();
  #linkCode?: string;
  #offlineTicks = 0;

  constructor(setup: LeaderSetup) {
    this.#setup = setup;
    this.host = new Host(setup, setup.port.pending, (events) => this.#onEvents(events));
  }

  push(input: Input): void {
    const command = typeof input === "object" && "command" in input && input.command[1];
    if (typeof command === "object" && "approve" in command) this.#questions.delete(command.approve[0]);
    this.host.push(input);
  }

  announce(admitted?: string): void {
    const { broadcast, client, port, term } = this.#setup;
    const linkCode = port.isStarted ? undefined : this.#linkCode;
    broadcast({ type: "status", leader: this.id, term, login: loginOf(client), isOwner: port.isStarted || Boolean(linkCode), linkCode, admitted });
  }

  onPing({ leader, tab, isConnected, wantsTurn }: Ping): void {
    if (leader !== this.id) return this.announce();

    const { election, options, port } = this.#setup;
    const lacksApproval = isApprover(tab) && !options.approval;
    const lacksConnection = isConnected && this.#offlineTicks >= TIMEOUT_TICKS;
    const blocksStart = wantsTurn && !port.isStarted && this.#linkCode !== undefined;
    if (lacksApproval || lacksConnection || blocksStart) election.resign();
    else this.announce(tab);
  }

  tick(): void {
    this.#offlineTicks = this.#setup.client.state.status === "connected" ? 0 : this.#offlineTicks + 1;
    // A tab that was asked may have closed.
    void this.#ask();
  }

  #onEvents(events: Event[]): void {
    const { broadcast, port } = this.#setup;
    const waiting = new Set([...port.pending.values()].map(({ room }) => room));
    broadcast({ type: "events", leader: this.id, events });

    // The device withdraws a room's question when the last draft is cancelled.
    for (const { room } of port.pending.values()) waiting.delete(room);
    const hasCancelled = events.some((event) => event.type === "done" && "Err" in event.outcome && event.outcome.Err.name === "cancelled");
    if (hasCancelled) for (const room of waiting) this.#questions.delete(room);

    for (const event of events) {
      if (event.type === "link_code") this.#linkCode = event.code;
      if (event.type === "approval") this.#questions.set(event.room, { question: event, asked: new Set() });
    }
    void this.#ask();
  }

  async #ask(): Promise<void> {
    if (this.#questions.size === 0) return;

    const { broadcast, election, port } = this.#setup;
    const openTabs = await election.openTabs();
    for (const { question, asked } of this.#questions.values()) {
      const tabs = tabsToAsk(question.room, port.pending, openTabs, this.#setup.tab);
      if (tabs.length === 0) this.#onUnanswerable(question);
      for (const tab of tabs.filter((it) => !asked.has(it))) {
        asked.add(tab);
        broadcast({ type: "question", leader: this.id, tab, question });
      }
    }
  }

  /** The last tab with `approve` has closed. Its drafts must not be sent unasked, and only then can the device run without approval. */
  #onUnanswerable({ room, readers }: Question): void {
    const { election, port } = this.#setup;
    if ([...port.pending.keys()].some(isApprover)) this.push({ command: [crypto.randomUUID(), { approve: [room, readers, false] }] });
    else election.resign();
  }
}
