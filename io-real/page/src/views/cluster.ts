import type { App } from "../app.js";
import { button, byId, h, setText, syncRows } from "../dom.js";
import type { Cluster, Replica } from "../model/cluster.js";

export function mountCluster(app: App): void {
  const { cluster } = app;
  app.addView(() => {
    const { replicas, status, changing } = cluster;
    byId("cluster").hidden = replicas.length === 0;
    setText(byId("position"), status?.view === undefined ? "" : `view ${status.view} · op ${status.commit}`);
    setText(byId("cluster-note"), note(cluster));
    const rows = replicas.map((replica) => ({ key: String(replica.id), state: [replica, changing], build: () => card(cluster, replica) }));
    syncRows(byId("replicas"), rows);
  });
}

function card(cluster: Cluster, replica: Replica): HTMLElement {
  const role = !replica.running ? "down" : replica.primary ? "primary" : "backup";
  const verb = replica.running ? "Kill" : "Start";
  const attributes = { "data-action": "toggle", "aria-label": `${verb} replica ${replica.id}`, "aria-disabled": cluster.changing !== undefined && "true" };
  return h("li", { "data-role": role, "data-replica": String(replica.id) },
    h("span", { class: "label" }, `Replica ${replica.id}`),
    h("span", { class: "role" }, role),
    button(attributes, () => cluster.toggle(replica), verb),
  );
}

function note({ replicas, hasQuorum }: Cluster): string {
  const primary = replicas.find((replica) => replica.running && replica.primary);
  if (!hasQuorum) return "No quorum. Messages wait until you start a replica.";
  if (!primary) return "Electing a new primary. Messages wait a moment.";
  if (replicas.every(({ running }) => running)) return "Kill the primary while you chat. No message is lost.";
  return `Replica ${primary.id} is the primary, and the chat continues.`;
}
