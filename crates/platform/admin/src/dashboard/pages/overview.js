// The overview's tables: nodes, capacity, addresses, budgets and events.

import { byId, brief, bytes, clock, date, fillTable, make, span, whole } from "./dom.js";
import { budgetRows, gauges, NEAR_PERCENT } from "./capacity.js";
import { troubles } from "./health.js";
import { membersOf, serviceTitle, troubleOf } from "./members.js";

/**
 * @typedef {{ address: string, tls: boolean }} Port
 * @typedef {{ id: number, version?: string, rack?: string, draining?: boolean, room?: string, disk_free_bytes: number | null, resident_bytes: number,
 *   uptime_ms: number, serving: boolean, kv?: { serving: boolean }, writes?: { refused?: string }[], ports?: Record<string, Port>,
 *   budgets?: import("./capacity.js").Meter[], groups?: { name: string, stalled_ms?: number, outage?: { kind: string } }[] }} Status
 * @typedef {{ id: number, node: Status | null, listed: { address: string, votes: boolean, admin: string | null } | null }} Member
 * @typedef {{ nodes: Status[], health?: import("./health.js").Health }} Cluster
 * @typedef {{ now: (key: string, node: number) => number | null }} History
 */
/** @template Row @typedef {[string, (row: Row) => string | Node, string?][]} Columns */

const DAY_MS = 24 * 3600_000;

/** @param {Cluster} cluster @param {History} history @param {import("./events.js").Entry[]} events */
export function showOverview(cluster, history, events) {
  showNodes(cluster, history);
  showCapacity(cluster);
  showAddresses(cluster);
  showBudgets(cluster);
  updateTable("events", [["Time", ({ at }) => (Date.now() - at < DAY_MS ? clock(at) : date(at))], ["Event", ({ kind, text }) => make("span", { class: kind, text })]], events);
}

/** A member's state and its colour. @param {Member} member @param {boolean} hasMajority @returns {[string, string]} */
function stateOf({ node, listed }, hasMajority) {
  if (!listed) return ["removed", ""];
  if (!node) return listed.admin ? ["down", "bad"] : ["not started", "warn"];
  const failed = node.groups?.find(troubleOf);
  if (failed) return [`${serviceTitle(failed.name)} ${troubleOf(failed)}`, "bad"];
  if ((node.room ?? "enough") !== "enough") return ["disk full", "bad"];
  if (node.writes?.some(({ refused }) => refused)) return ["writes fail", "bad"];
  if (!hasMajority) return ["no majority", "warn"];
  if (!node.serving || node.kv?.serving === false) return ["catching up", "warn"];
  return node.draining ? ["draining", "warn"] : ["serves", "good"];
}

/** @param {number | null | undefined} value @param {(value: number) => string} format */
function shown(value, format) {
  return value === null || value === undefined ? "–" : format(value);
}

/** @param {Cluster} cluster @param {History} history */
function showNodes(cluster, history) {
  /** @type {Member[]} */
  const members = membersOf(cluster, "system");
  const hasMajority = !troubles(cluster).some(({ name }) => name === "no_majority");
  const now = (/** @type {string} */ key, /** @type {Member} */ { id, node }) => node && history.now(key, id);
  /** @type {Columns<Member>} */
  const columns = [
    ["Node", ({ id }) => make("b", { text: `n${id}` })],
    ["State", (member) => make("span", { class: `pill ${stateOf(member, hasMajority)[1]}`, text: stateOf(member, hasMajority)[0] })],
    ["Role", ({ listed }) => (listed ? (listed.votes ? "voter" : "learner") : "–")],
    ["Host", ({ listed }) => listed?.address.replace(/:\d+$/, "") ?? "–"],
    ["Rack", ({ node }) => node?.rack || "–"],
    ["Version", ({ node }) => node?.version || "–"],
    ["Clients", (member) => shown(now("clients", member), whole), "right"],
    ["CPU", (member) => shown(now("cpu", member), (percent) => `${brief(percent)}\u2009%`), "right"],
    ["Memory", ({ node }) => shown(node?.resident_bytes, bytes), "right"],
    ["Disk free", ({ node }) => shown(node?.disk_free_bytes, bytes), "right"],
    ["Up", ({ node }) => shown(node?.uptime_ms, span), "right"],
  ];
  fillTable(byId("nodes"), columns, members, "");
}

/** @param {Cluster} cluster */
function showCapacity(cluster) {
  const bar = (/** @type {import("./capacity.js").Gauge} */ { title, percent }) => (
    make("meter", { max: 100, value: percent, high: NEAR_PERCENT - 0.5, optimum: 0, "aria-label": title }));
  updateTable("capacity", [
    ["Resource", ({ title }) => title], ["Use", bar], ["Used", ({ used }) => used, "right"], ["Free", ({ free }) => free, "right"],
  ], gauges(cluster));
}

/** Shows what to give to each service's clients. @param {Cluster} cluster */
function showAddresses({ nodes }) {
  const ports = nodes.flatMap(({ ports = {} }) => Object.entries(ports));
  const rows = [...new Set(ports.map(([name]) => name))].map((name) => {
    const own = ports.flatMap(([other, port]) => (other === name ? [port] : []));
    return { title: serviceTitle(name), list: own.map(({ address }) => address).join(","), tls: own.every(({ tls }) => tls) };
  });
  updateTable("addresses", [
    ["Service", ({ title }) => title], ["Addresses", ({ list }) => make("span", { class: "mono", text: list })], ["TLS", ({ tls }) => (tls ? "yes" : "no")],
  ], rows);
}

/** @param {Cluster} cluster */
function showBudgets(cluster) {
  updateTable("budgets", [
    ["Service", (row) => row.service], ["Budget", (row) => row.name], ["Fullest on", (row) => `n${row.id}`], ["Used", (row) => row.used, "right"],
    ["Limit", (row) => row.limit, "right"],
    ["Use", ({ percent }) => make("span", { class: percent >= NEAR_PERCENT && "pill warn", text: `${percent}%` }), "right"],
    ["Refusals", (row) => whole(row.refusals), "right"],
  ], budgetRows(cluster));
}

/**
 * Refills a table only if its rows have changed, so that the user can select and copy text.
 * @template Row
 * @param {string} id
 * @param {Columns<Row>} columns
 * @param {Row[]} rows
 */
function updateTable(id, columns, rows) {
  const [table, state] = [byId(id), JSON.stringify(rows)];
  if (!table || table.dataset.state === state) return;
  fillTable(table, columns, rows, "None yet.");
  table.dataset.state = state;
}
