// The replicas of `tigerchat dev`, which a visitor can kill and start.
import type { Client, Result } from "tigerchat";
import type { Host } from "./host.js";

const REQUEST_MS = 20_000;

export interface Replica {
  id: number;
  running: boolean;
  primary: boolean;
}

export class Cluster {
  replicas: Replica[] = [];
  status?: Result<"status">;
  /** The replica that is being killed or started. */
  changing?: number;
  readonly #host: Host;
  #isPolling = false;
  #changes = 0;

  constructor(host: Host) {
    this.#host = host;
  }

  get hasQuorum(): boolean {
    return this.replicas.length === 0 || this.replicas.filter(({ running }) => running).length * 2 > this.replicas.length;
  }

  async poll(client: Client): Promise<void> {
    if (this.#isPolling || document.hidden || client.state.status !== "connected") return;
    this.#isPolling = true;
    const changes = this.#changes;
    // The connection's state shows that the server is gone, so a failed poll needs no report.
    const [replicas, status] = await Promise.allSettled([request("GET", ""), client.status()]);
    if (replicas.status === "fulfilled" && changes === this.#changes) this.replicas = replicas.value;
    if (status.status === "fulfilled") this.status = status.value;
    this.#isPolling = false;
    this.#host.changed();
  }

  async toggle({ id, running }: Replica): Promise<void> {
    if (this.changing !== undefined) return;
    this.changing = id;
    this.#host.changed();
    try {
      this.replicas = await request("POST", `/${id}/${running ? "kill" : "start"}`);
    } catch (error) {
      this.#host.report(error);
    }
    this.#changes++;
    this.changing = undefined;
    this.#host.changed();
  }
}

async function request(method: string, path: string): Promise<Replica[]> {
  const response = await fetch(`dev/replicas${path}`, { method, signal: AbortSignal.timeout(REQUEST_MS) });
  if (!response.ok) throw new Error((await response.text()).trim() || `HTTP status ${response.status}`);
  return ((await response.json()) as { replicas: Replica[] }).replicas;
}
