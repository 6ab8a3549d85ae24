// The console: it reads this node's verdict, metrics and placement once a second, and shows them.

import { Interval, Scrape } from "./console-metrics.js";
import { balancerState, placedNodes, placedShards } from "./console-placement.js";
import { Plot, bytes, count, duration, element, perSecond } from "./console-plot.js";

/** @typedef {import("./console-placement.js").Row} Row */
/** @typedef {import("./console-placement.js").Placement} Placement */
/** @typedef {import("./console-placement.js").Health} Health */

const POLL_MS = 1000;
const TIMEOUT_MS = 4000;
const PROBLEMS_SHOWN = 8;
const COLORS = { healthy: "good", degraded: "warn", unavailable: "bad" };
const REQUESTS = "edge_request_duration_seconds";
const STAGES = "replica_stage_duration_seconds";

const plots = [
  new Plot("Rate at this edge", perSecond, "No edge metrics yet", {
    commands: (it) => it.rate("edge_commands_total"),
    deliveries: (it) => it.rate("edge_deliveries_total"),
    refusals: (it) => it.rate("edge_refusals_total"),
  }),
  new Plot("Latency at this edge", duration, "No requests through this node", {
    p50: (it) => it.quantile(0.5, REQUESTS),
    p99: (it) => it.quantile(0.99, REQUESTS),
  }),
  new Plot("Commit rate", perSecond, "No replica metrics yet", { entries: (it) => it.rate("replica_commit") }),
  new Plot("Commit latency, p99", duration, "Measured while this node is the primary and commits", {
    batch: (it) => it.quantile(0.99, STAGES, { stage: "batch" }),
    quorum: (it) => it.quantile(0.99, STAGES, { stage: "quorum" }),
    execute: (it) => it.quantile(0.99, STAGES, { stage: "execute" }),
  }),
];

/** @param {string} selector */
function find(selector) {
  const found = document.querySelector(selector);
  if (!found) throw new Error(`the page lacks ${selector}`);
  return found;
}

/** Leaves an unchanged element alone, so that a selection in it survives. @param {Element} old @param {Node[]} children */
function update(old, ...children) {
  children.forEach((child, at) => {
    const before = old.childNodes[at];
    if (!before) old.append(child);
    else if (!before.isEqualNode(child)) before.replaceWith(child);
  });
  [...old.childNodes].slice(children.length).forEach((extra) => extra.remove());
}

/** @param {string} selector @param {string[]} head @param {Row[]} rows */
function table(selector, head, rows) {
  const row = (/** @type {string} */ tag, /** @type {Row} */ cells) =>
    element("tr", "", ...cells.map((cell) => element(tag, "", cell)));
  update(find(selector), row("th", head), ...rows.map((cells) => row("td", cells)));
}

/** @param {boolean} isGood @param {string} good @param {string} bad */
const verdict = (isGood, good, bad) => element("span", isGood ? "good" : "bad", isGood ? good : bad);

/** @param {Scrape} now @param {number | string} id */
const nameOf = (now, id) => now.all("node_linked", { replica: String(id) })[0]?.labels.peer ?? `replica ${id}`;

/** @param {Scrape} now @returns {Row[]} */
function shards(now) {
  const side = now.all("replica_view").length ? "replica" : "edge";
  return now.all(`${side}_view`).map(({ labels, value: view }) => {
    const of = (/** @type {string} */ name) => now.sum(name, labels);
    const [reached, needed] = [of("replica_voters_reached"), of("replica_voters_needed")];
    const hasLeader = side === "edge" ? now.sum("ready") === 1 : of("replica_is_normal") === 1 && reached >= needed;
    const voters = `${reached} reached, ${needed} needed`;
    return [
      labels.shard ?? "",
      verdict(hasLeader, nameOf(now, of(`${side}_primary`)), "unknown"),
      count(view),
      side === "edge" ? "–" : verdict(reached >= needed, voters, voters),
      count(of("replica_commit")),
      duration(of("idempotency_horizon_seconds")),
    ];
  });
}

/** Members of the shards, then the other configured nodes. @param {Scrape} now @returns {Row[]} */
function nodes(now) {
  const members = now.all("member_up").map(({ labels, value }) => {
    const { shard = "", replica = "" } = labels;
    const isLeader = value === 1 && now.sum("replica_primary", { shard }) === Number(replica);
    const role = isLeader && now.sum("replica_is_normal", { shard }) ? "primary" : "backup";
    const hasEdge = now.all("node_linked", { replica, edge: "true" }).length > 0;
    const roles = (now.sum("member_is_voter", labels) ? role : "standby") + (hasEdge ? ", edge" : "");
    const lag = `${count(now.sum("member_lag_ops", labels))} ops`;
    return [nameOf(now, replica), replica, roles, verdict(value === 1, "up", "unreachable"), lag];
  });
  const hasReplica = members.length > 0;
  const others = now.all("node_linked").filter(({ labels }) => !now.all("member_up", { replica: labels.replica ?? "" }).length);
  const rest = others.map(({ labels: { peer = "", replica, edge }, value }) => {
    const roles = [replica && (hasReplica ? "not a member" : "replica"), edge === "true" && "edge"];
    // Edges have no links with each other, and need none with every replica.
    const contact = value ? element("span", "good", "up") : element("span", "note", "no link");
    return [peer, replica || "–", roles.filter(Boolean).join(", "), contact, "–"];
  });
  return [...members, ...rest];
}

/** @param {Scrape} now @returns {Row[]} */
function capacity(now) {
  /** @param {string} name @param {number} used @param {number} limit @returns {Row[]} */
  const row = (name, used, limit, format = count, high = 0.8) => {
    if (!(limit > 0)) return [];
    const meter = Object.assign(document.createElement("meter"), { value: used / limit, high, optimum: 0, ariaLabel: name });
    const share = element("span", used / limit > high ? "warn" : "", `${Math.floor((100 * used) / limit)} %`);
    return [[name, format(used), format(limit), share, meter]];
  };
  const isOfMany = now.sum("directory_shards") > 0;
  /** Of the shard that is closest to its limit. @param {string} name @param {string} used @param {string} limit */
  const fullest = (name, used, limit, wanted = {}, format = count, high = 0.8) => {
    const all = now.all(used, wanted).map(({ labels, value }) => ({ shard: labels.shard, value, limit: now.sum(limit, labels) }));
    const [top] = all.filter((it) => it.shard !== "0" && it.limit > 0).sort((a, b) => b.value / b.limit - a.value / a.limit);
    return top ? row(isOfMany ? `${name}, shard ${top.shard}` : name, top.value, top.limit, format, high) : [];
  };
  // A node's data files share a file system.
  const [disk = NaN, free = NaN] = ["disk_size_bytes", "disk_available_bytes"].map((name) => now.all(name)[0]?.value);
  const tables = new Set(now.all("table_rows").map(({ labels }) => labels.table ?? ""));
  return [
    ...row("connections", now.sum("edge_connections"), now.sum("edge_connections_limit")),
    ...row("disk", disk - free, disk, bytes),
    ...fullest("data file", "storage_used_bytes", "storage_limit_bytes", {}, bytes, 0.6),
    // A full table of keys is normal: the oldest ones leave.
    ...[...tables].flatMap((table) => fullest(table, "table_rows", "table_rows_limit", { table }, count, table === "keys" ? 1 : 0.8)),
  ];
}

/** @param {Scrape} now @returns {Row[]} */
function events(now) {
  /** @type {[string, number][]} */
  const totals = [
    ["view changes", now.sum("replica_view_changes_total")],
    ["repairs from peers", now.sum("replica_repairs_total")],
    ["damaged data found", now.sum("replica_damaged_total")],
    ["refused peer links", now.sum("peer_rejections_total")],
    ["subscribers that fell behind", now.sum("edge_lagged_total")],
    ["failed webhook attempts", now.sum("webhook_failed_total")],
  ];
  const refusals = now.all("edge_refusals_total").filter(({ value }) => value > 0);
  return [
    ...totals.filter(([, total]) => total >= 0).map(([name, total]) => [name, count(total)]),
    ...refusals.map(({ labels, value }) => [`refused: ${labels.error}`, count(value)]),
  ];
}

/** @param {Scrape} now @param {Placement | null} placement @param {Health} [health] */
function show(now, placement, health) {
  const { node, cluster_id: cluster, version } = now.all("info")[0]?.labels ?? {};
  const about = [cluster && `cluster ${cluster}`, `version ${version}`, `up ${duration(Math.round(now.sum("uptime_seconds")))}`];
  document.title = `${node || "dev"} · TigerChat console`;
  update(find("#node"), new Text(node || "dev"));
  update(find("#about"), ...about.filter(Boolean).map((part, at) => new Text(at ? ` · ${part}` : part)));
  if (placement) {
    table("#shards", ...placedShards(placement, health));
    table("#nodes", ...placedNodes(placement, health));
    update(find("#balancer"), ...withCode(balancerState(placement)));
  } else {
    table("#shards", ["shard", "leader", "view", "voters", "executed op", "key horizon"], shards(now));
    table("#nodes", ["node", "replica", "role", "contact", "lag"], nodes(now));
  }
  table("#capacity", ["resource", "used", "limit", "share", "level"], capacity(now));
  table("#events", ["event", "count"], events(now));
}

/** A line in which the parts between backticks are code. @param {string} line */
const withCode = (line) => line.split("`").map((part, at) => (at % 2 ? element("code", "", part) : new Text(part)));

/** The problems, where the line about a node that is down also stands for the shards that lack it. @param {Health} health */
function foldedProblems({ findings, problems, readiness }) {
  const all = findings.map((finding, at) => ({ ...finding, line: problems[at] ?? "" }));
  const weakened = all.filter(({ cause, text }) => {
    const missing = text.split(", without ")[1]?.split(/, | and /);
    return cause === "shard_weakened" && missing?.every((name) => readiness[name] === "node_down");
  });

  const down = all.find(({ cause }) => cause === "node_down");
  if (down && weakened.length) down.line += ". Meanwhile, stop no other node of its shards";
  return all.filter((problem) => !weakened.includes(problem));
}

/** @param {Health} [health] */
function showVerdict(health) {
  const problems = health ? foldedProblems(health) : [];
  const advice = health?.advice ?? [];
  find("#verdict").className = `badge ${health ? COLORS[health.state] : "note"}`;
  update(find("#verdict"), new Text(health?.state ?? "unknown"));
  const shown = problems.slice(0, PROBLEMS_SHOWN).map(({ state, line }) => element("li", COLORS[state], ...withCode(line)));
  const more = problems.length > shown.length ? [`${problems.length - shown.length} more: see \`tigerctl status\``] : [];
  update(find("#problems"), ...shown, ...[...more, ...advice].map((line) => element("li", "note", ...withCode(line))));
}

/** @param {"note" | "warn" | "bad"} kind @param {string} text */
function showState(kind, text) {
  find("#state").className = `badge ${kind}`;
  update(find("#state"), new Text(text));
  find("main").classList.toggle("stale", kind === "bad");
}

/** @param {string} path */
async function get(path) {
  const response = await fetch(path, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  return { ok: response.ok, text: (await response.text()).trim() };
}

/** @param {Scrape} [before] */
async function poll(before) {
  const [metrics, ready, placed, judged] = await Promise.all(["metrics", "readyz", "placement", "health"].map(get)).catch(() => []);
  const now = metrics?.ok ? new Scrape(metrics.text) : undefined;
  setTimeout(() => void poll(now), POLL_MS);
  plots.forEach((plot) => plot.add(before && now && new Interval(before, now)));
  /** @type {unknown} */
  const parsed = judged?.ok ? JSON.parse(judged.text) : undefined;
  const health = /** @type {Health | undefined} */ (parsed);
  showVerdict(health);
  if (!now) return showState("bad", metrics?.text ?? "this node does not answer: the figures are old");
  showState(ready?.ok ? "note" : "warn", ready?.ok ? "ready" : `not ready: ${ready?.text}`);
  /** @type {unknown} */
  const answer = placed?.ok ? JSON.parse(placed.text) : { placement: null };
  show(now, /** @type {{ placement: Placement | null }} */ (answer).placement, health);
}

find("#plots").append(...plots.map((plot) => plot.figure));
void poll();
