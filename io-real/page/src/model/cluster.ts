// The replicas of `tigerchat dev`, which a visitor can kill and start.
import { useEffect, useState } from "react";
import type { Client, Result } from "tigerchat";

const POLL_MS = 1000;
const REQUEST_MS = 20_000;

export interface Replica {
  id: number;
  running: boolean;
  primary: boolean;
}

export interface Cluster {
  replicas: Replica[];
  status?: Result<"status">;
  hasQuorum: boolean;
  /** A replica is being killed or started. */
  isChanging: boolean;
  toggle: (replica: Replica) => Promise<void>;
}

export function useCluster(client: Client): Cluster {
  const [replicas, setReplicas] = useState<Replica[]>([]);
  const [status, setStatus] = useState<Result<"status">>();
  const [isChanging, setChanging] = useState(false);

  // A change starts the polling again, because a poll in flight may be older than the change.
  useEffect(() => {
    let isCurrent = true;
    async function poll(): Promise<void> {
      for (; isCurrent; await new Promise((resolve) => setTimeout(resolve, POLL_MS))) {
        if (document.hidden) continue;
        // The connection's state shows that the server is gone, so a failed poll needs no report.
        await Promise.allSettled([request("GET", "").then((polled) => isCurrent && setReplicas(polled)), client.status().then(setStatus)]);
      }
    }
    void poll();
    return () => void (isCurrent = false);
  }, [client, isChanging]);

  async function toggle({ id, running }: Replica): Promise<void> {
    if (isChanging) return;
    setChanging(true);
    setReplicas(await request("POST", `/${id}/${running ? "kill" : "start"}`).finally(() => setChanging(false)));
  }

  const hasQuorum = replicas.length === 0 || replicas.filter(({ running }) => running).length * 2 > replicas.length;
  return { replicas, status, hasQuorum, isChanging, toggle };
}

async function request(method: string, path: string): Promise<Replica[]> {
  const response = await fetch(`dev/replicas${path}`, { method, signal: AbortSignal.timeout(REQUEST_MS) });
  if (!response.ok) throw new Error((await response.text()).trim() || `HTTP status ${response.status}`);
  return ((await response.json()) as { replicas: Replica[] }).replicas;
}
