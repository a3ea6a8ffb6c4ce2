// The guests page: each guest's primary, log channel and backup, and the changes seen while the page is open.

import { byId, bytes, clock, fillTable, make, micros, say, whole } from "./dom.js";
import { withFindings } from "./services.js";

/**
 * @typedef {"epoch" | "failovers" | "restarts" | "recoveries" | "crashes" | "turns" | "connections" | "lag_us" | "gate_bytes" | "log_bytes"} Figure
 * @typedef {Record<Figure, number> & Record<"primary" | "backup", number | null> & Record<"ended" | "last_exit" | "address" | "problem", string | null>
 *   & { name: string, role: string }} Report
 * @typedef {{ nodes: { id: number, guests?: { listen: string | null, all: Report[] } }[] }} Cluster
 * @typedef {{ record: Report, reports: Map<number, Report> }} Guest
 * @typedef {{ at: number, name: string, text: string }} Change
 */

const CHANGES_MAX = 30;
/** @type {Change[]} */
const changes = [];
/** @type {Map<string, Report>} */
const seen = new Map();
/** @type {[string, (change: Change) => string][]} */
const COLUMNS = [["Time", ({ at }) => clock(at)], ["Guest", ({ name }) => name], ["Change", ({ text }) => text]];

/** @param {Cluster} cluster */
export function updatePage(cluster) {
  const guests = gather(cluster);
  const { text, next } = summarize(cluster);
  guests.forEach(({ record }) => noteChanges(record));
  say(byId("guests-note"), `${text} ${next ?? ""}`);
  byId("guests-all")?.replaceChildren(...guests.map(card));
  fillTable(byId("guests-changes"), COLUMNS, changes, "No failover since this page was opened.");
}

/** @param {Cluster} cluster */
export function summarize(cluster) {
  return withFindings("guests", cluster, summarizeUse(cluster));
}

/** @param {Cluster} cluster @returns {import("./services.js").Summary} */
function summarizeUse(cluster) {
  if (!cluster.nodes.some(({ guests }) => guests?.listen)) return { state: "off", text: "Guests are off.", next: "Set listen in the [guests] table of each node." };
  const running = gather(cluster).filter(({ record }) => !record.ended);
  if (running.length === 0) return { state: "unused", text: "No guest is running.", next: "Start one with quorate guest run." };
  return { state: "healthy", text: running.length === 1 ? "1 guest runs with a backup." : `${running.length} guests run with backups.` };
}

/** Each guest with its newest record. @param {Cluster} cluster */
function gather({ nodes }) {
  /** @type {Map<string, Guest>} */
  const all = new Map();
  for (const { id, guests } of nodes) {
    for (const report of guests?.all ?? []) {
      const guest = all.get(report.name) ?? { record: report, reports: new Map() };
      if (report.epoch > guest.record.epoch) guest.record = report;
      guest.reports.set(id, report);
      all.set(report.name, guest);
    }
  }
  return [...all.values()];
}

/** @param {Guest} guest @param {"primary" | "backup"} role */
function replica({ record, reports }, role) {
  const report = reports.get(record[role] ?? 0);
  return report?.role === role ? report : undefined;
}

/** @param {Report} record */
function noteChanges(record) {
  const before = seen.get(record.name) ?? record;
  if (record.epoch < before.epoch || (record.epoch === before.epoch && record.crashes < before.crashes)) return;
  seen.set(record.name, record);
  /** @param {string} text */
  const note = (text) => changes.unshift({ at: Date.now(), name: record.name, text });
  if (record.restarts > before.restarts) note(`All replicas were lost. It started again on n${record.primary}.`);
  else if (record.recoveries > before.recoveries) note(`n${record.primary} recovered it from disk.`);
  else if (record.crashes > before.crashes) note(`It restarts with its files: ${record.last_exit}`);
  else if (record.failovers > before.failovers) note(`n${record.primary} took over from n${before.primary}.`);
  else if (record.ended && !before.ended) note(`It ended: ${record.ended}`);
  else if (before.backup && before.backup !== record.backup) note(`The backup on n${before.backup} was dropped.`);
  if (record.backup && record.epoch > before.epoch) note(`n${record.backup} is the new backup.`);
  changes.splice(CHANGES_MAX);
}

/** @param {Guest} guest */
function card(guest) {
  const { record, reports } = guest;
  const title = make("h2", { text: record.name });
  if (record.ended) return make("div", { class: "card" }, title, make("p", { class: "soft", text: `Ended: ${record.ended}` }));
  const addresses = [...reports.values()].flatMap(({ address }) => address ?? []).join(", ");
  const text = `Clients connect to ${addresses || "no port yet"}. Epoch ${record.epoch}, failovers ${record.failovers}, restarts ${record.restarts}.`;
  const problems = [...reports].flatMap(([id, { problem }]) => (problem ? make("p", { text: `n${id}: ${problem}` }) : []));
  const boxes = make("ol", { class: "chain" }, box(guest, "primary"), channel(replica(guest, "primary")), box(guest, "backup"));
  return make("div", { class: "card" }, title, make("p", { class: "soft", text }), boxes, ...problems);
}

/** @param {Guest} guest @param {"primary" | "backup"} role */
function box(guest, role) {
  const [node, report] = [guest.record[role], replica(guest, role)];
  const joining = [...guest.reports].find(([, it]) => it.role === "joining");
  let [tone, state] = node ? ["bad", "down"] : ["warn", joining ? `copying to n${joining[0]}` : "none"];
  if (report) [tone, state] = ["good", role === "primary" ? "live" : "replaying"];
  const figures = report ? `turn ${whole(report.turns)}, connections ${whole(report.connections)}` : "–";
  return make("li", {}, make("b", { text: node ? `n${node} · ${role}` : role }), make("span", { class: "soft", text: figures }), make("span", { class: `pill ${tone}`, text: state }));
}

/** @param {Report} [primary] */
function channel(primary) {
  const lines = primary ? [`${bytes(primary.log_bytes)} sent, lag ${micros(primary.lag_us)}`, `${bytes(primary.gate_bytes)} in the output gate`] : ["–"];
  return make("li", {}, make("b", { text: "log channel" }), ...lines.map((text) => make("span", { class: "soft", text })));
}
