import type { ReactElement } from "react";
import { useChatActions } from "tigerchat-react/ui";
import { useDemo } from "../context.js";
import type { Cluster, Replica } from "../model/cluster.js";

export function ClusterCard(): ReactElement {
  const { cluster } = useDemo();
  const { replicas, status } = cluster;
  return (
    <section id="cluster" aria-label="Cluster" hidden={replicas.length === 0}>
      <div className="tc-heading"><h2>Cluster</h2><span id="position">{status?.view !== undefined && `view ${status.view} · op ${status.commit}`}</span></div>
      <ul id="replicas">{replicas.map((replica) => <ReplicaItem key={replica.id} {...replica} />)}</ul>
      <p id="cluster-note" role="status">{note(cluster)}</p>
    </section>
  );
}

function ReplicaItem(replica: Replica): ReactElement {
  const { isChanging, toggle } = useDemo().cluster;
  const { attempt } = useChatActions();
  const role = !replica.running ? "down" : replica.primary ? "primary" : "backup";
  const verb = replica.running ? "Kill" : "Start";
  return (
    <li data-role={role} data-replica={replica.id}>
      <span className="tc-label">Replica {replica.id}</span>
      <span className="role">{role}</span>
      <button aria-label={`${verb} replica ${replica.id}`} aria-disabled={isChanging} onClick={() => attempt(toggle(replica))}>{verb}</button>
    </li>
  );
}

function note({ replicas, hasQuorum }: Cluster): string {
  const primary = replicas.find((replica) => replica.running && replica.primary);
  if (!hasQuorum) return "No quorum. Messages wait until you start a replica.";
  if (!primary) return "Electing a new primary. Messages wait a moment.";
  if (replicas.every(({ running }) => running)) return "Kill the primary while you chat. No message is lost.";
  return `Replica ${primary.id} is the primary, and the chat continues.`;
}
