import { ClientError } from "tigerchat";
import { Cluster } from "./model/cluster.js";
import type { Host } from "./model/host.js";
import { initialName } from "./model/identity.js";
import { type Login, Session } from "./model/session.js";
import { announce, clearNotices, report } from "./views/notices.js";

export const HOME_ROOM = "general";
/** Changes within this time share one update of the page. A timer also runs in a hidden tab, whose title shows unread messages. */
const RENDER_MS = 10;
const POLL_MS = 1000;

function roomInAddress(): string {
  const name = location.hash.slice(1) || HOME_ROOM;
  try {
    return decodeURIComponent(name);
  } catch {
    return name;
  }
}

/** The state that all views draw from. */
export class App {
  session: Session;
  readonly cluster: Cluster;
  readonly #views: (() => void)[] = [];
  readonly #host: Host = { changed: () => this.changed(), report, announce };
  #timer?: number;
  #renderMs = 0;

  constructor() {
    this.cluster = new Cluster(this.#host);
    this.session = this.#logIn({ user: initialName(), isChosen: false, isDurable: true });
    addEventListener("hashchange", () => this.session.open(roomInAddress()));
    document.addEventListener("visibilitychange", () => this.changed());
    setInterval(() => void this.cluster.poll(this.session.client), POLL_MS);
  }

  addView(render: () => void): void {
    this.#views.push(render);
    this.changed();
  }

  changed(): void {
    // In a flood of messages, drawing must leave time for receiving and typing.
    this.#timer ??= setTimeout(() => this.render(), Math.max(RENDER_MS, Math.min(2 * this.#renderMs, POLL_MS)));
  }

  /** Updates the page at once, for a handler that then moves the focus. */
  render(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    const start = performance.now();
    for (const render of this.#views) render();
    this.session.people.sweep();
    this.#renderMs = performance.now() - start;
  }

  visit(room: string): void {
    const { conversation } = this.session;
    if (room !== conversation.room) history.pushState(null, "", `#${encodeURIComponent(room)}`);
    if (room !== conversation.room || conversation.error) this.session.open(room);
  }

  /** Runs a command, and shows its failure. */
  attempt(command: Promise<unknown>): void {
    command.catch(report);
  }

  rename(user: string): void {
    // The outbox belongs to its author, and would wait until that name is used again.
    if (this.session.client.pending.length > 0) return report("Your last messages are still being sent. Change your name when they have arrived.");
    clearNotices();
    this.session.conversation.close();
    void this.session.client.close();
    this.session = this.#logIn({ user, isChosen: true, isDurable: true });
    this.changed();
  }

  #logIn(login: Login): Session {
    const session = new Session(login, roomInAddress(), this.#host);
    session.client.on("state", (state) => {
      if (state.status === "connected") void this.cluster.poll(session.client);
      if (state.status === "closed" && state.error instanceof ClientError && state.error.reason === "store_failed") {
        report("This browser does not let the page store anything, so a reload loses unsent messages.");
        this.session = this.#logIn({ ...login, isDurable: false });
      }
    });
    return session;
  }
}
