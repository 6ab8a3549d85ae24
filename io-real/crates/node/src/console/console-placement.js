// The tables of a cluster with many shards, from the answer to `placement`. A figure that the node cannot observe is null.

import { count, element, perSecond } from "./console-plot.js";

/** @typedef {(Node | string)[]} Row */
/** @typedef {{ id: number, node: number, leaving: boolean, condition: string | null }} Replica */
/** @typedef {{ current: number, wanted: number, lag_seconds: number | null }} Standby */
/** @typedef {{ id: number, leader: number | null, load: number | null, replicas: Replica[], standby: Standby | null }} Shard */
/** @typedef {{ id: number, name: string, zone: string, state: string, up: boolean | null, draining: boolean | null, clients: number | null }} Host */
/**
 * @typedef {object} Placement
 * @property {boolean} observes
 * @property {Host[]} nodes
 * @property {Shard[]} shards
 * @property {{ name: string, shards: number[], dedicated: boolean }[]} tenants
 * @property {{ next: string | null, waits: string[] } | null} plan
 */
/** @typedef {"healthy" | "degraded" | "unavailable"} State */
/**
 * The answer to `health`, which every node can give.
 * @typedef {object} Health
 * @property {State} state
 * @property {string[]} problems
 * @property {{ state: State, cause: string, text: string }[]} findings
 * @property {string[]} advice
 * @property {Record<string, string>} readiness By node: "ready", or the cause.
 * @property {Record<string, string | null>} leaders By shard.
 */

const DIRECTORY = 0;
const TENANTS_SHOWN = 3;

/** @param {Placement} placement @param {number} id */
const nameOf = (placement, id) => placement.nodes.find((node) => node.id === id)?.name ?? `node ${id}`;

/** @param {Placement} placement @param {Replica} replica */
function replicaCell(placement, { node, leaving, condition }) {
  const name = nameOf(placement, node);
  const state = condition ?? (placement.observes ? "down" : "serving");
  if (state === "serving") return leaving ? element("span", "warn", `${name} (leaving)`) : name;
  return element("span", state === "starting" ? "warn" : "bad", `${name} (${state})`);
}

/** @param {Standby | null} standby */
function standbyCell(standby) {
  if (!standby) return "–";
  const lag = standby.lag_seconds === null ? "no contact" : `${standby.lag_seconds.toFixed(1)} s behind`;
  return element("span", standby.current < standby.wanted ? "warn" : "", `${standby.current} of ${standby.wanted} mirrors, ${lag}`);
}

/** @param {Placement} placement @param {Shard} shard */
function tenantsOf(placement, shard) {
  const tenants = placement.tenants.filter(({ shards }) => shards.includes(shard.id));
  const names = tenants.slice(0, TENANTS_SHOWN).map(({ name, dedicated }) => (dedicated ? `${name} (dedicated)` : name));
  const more = tenants.length - names.length;
  return names.join(", ") + (more ? ` and ${count(more)} more` : "") || "–";
}

/** @param {Placement} placement @param {Health} [health] @returns {[string[], Row[]]} */
export function placedShards(placement, health) {
  const hasStandby = placement.shards.some(({ standby }) => standby);
  const rows = placement.shards.map((shard) => {
    const surveyed = placement.observes ? null : health?.leaders[shard.id];
    const leader = shard.leader === null ? surveyed : nameOf(placement, shard.leader);
    const noLeader = leader === null ? element("span", "bad", "none") : "–";
    const replicas = shard.replicas.flatMap((replica) => [", ", replicaCell(placement, replica)]).slice(1);
    return [
      shard.id === DIRECTORY ? "directory" : String(shard.id),
      leader ? element("span", "good", leader) : noLeader,
      element("span", "", ...replicas),
      perSecond(shard.load ?? NaN),
      tenantsOf(placement, shard),
      ...(hasStandby ? [standbyCell(shard.standby)] : []),
    ];
  });
  return [["shard", "leader", "replicas", "load", "tenants", ...(hasStandby ? ["standby"] : [])], rows];
}

/** @param {Pick<Host, "state" | "up" | "draining">} node @param {string} [readiness] */
function stateOf({ state, up, draining }, readiness) {
  if (up === false || (up === null && readiness === "node_down")) return element("span", "bad", "down");
  if (state !== "active" || draining) return element("span", "warn", state === "active" ? "draining" : state);
  if (readiness && readiness !== "ready") return element("span", "warn", "not ready");
  return up || readiness ? element("span", "good", "up") : "–";
}

/** @param {Placement} placement @param {Health} [health] @returns {[string[], Row[]]} */
export function placedNodes(placement, health) {
  const shards = placement.shards.filter(({ id }) => id !== DIRECTORY);
  const rows = placement.nodes.map((node) => [
    node.name,
    node.zone || "–",
    stateOf(node, health?.readiness[node.name]),
    count(shards.filter(({ replicas }) => replicas.some((replica) => replica.node === node.id)).length),
    count(placement.observes ? shards.filter(({ leader }) => leader === node.id).length : NaN),
    count(node.clients ?? NaN),
  ]);
  for (const [name, readiness] of Object.entries(health?.readiness ?? {})) {
    if (placement.nodes.some((node) => node.name === name)) continue;
    rows.push([name, "–", stateOf({ state: "active", up: null, draining: null }, readiness), "–", "–", "–"]);
  }
  return [["node", "zone", "state", "replicas", "leaders", "clients"], rows];
}

/** @param {Placement} placement */
export function balancerState({ plan }) {
  if (!plan) return "Only the nodes that host the directory know the balancer's plan.";
  const lines = [...(plan.next ? [`next: ${plan.next}`] : []), ...plan.waits];
  return `Balancer: ${lines.join("; ") || "nothing to do"}`;
}
