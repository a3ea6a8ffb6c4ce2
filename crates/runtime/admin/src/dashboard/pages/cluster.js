// The cluster page: the picture, the groups' logs and each member's status.

import { byId, bytes, clock, fillTable, make, micros, span, termClass, whole } from "./dom.js";
import { fillGroup, newGroup } from "./logs.js";
import { activeGroup, groupNames, leading, membersOf } from "./members.js";
import { drawMembers, tripBetween } from "./picture.js";

/** The group in the picture, and the one that the user clicked, if any. */
let [chosen, clicked] = [null, null];
/** The arguments of the last call to `showCluster`. */
let latest = [];

/** Draws the cluster's current state. */
export function showCluster(cluster, history) {
  latest = [cluster, history];
  const names = groupNames(cluster);
  chosen = names.includes(clicked) ? clicked : activeGroup(cluster, chosen);
  showChooser(names);
  byId("picture").querySelector("svg")?.remove();
  byId("picture").append(drawMembers(cluster, chosen));
  showMembers(cluster, history);
  showAddresses(membersOf(cluster, chosen));
  showBudgets(cluster.nodes);
  showGroups(byId("groups"), cluster, names.filter((name) => name === chosen));
  showGroups(byId("other-groups"), cluster, names.filter((name) => name !== chosen));
}

/** @param {import("./events.js").Entry[]} events */
export function showEvents(events) {
  const columns = [["Time", ({ at }) => clock(at)], ["Event", ({ kind, text }) => make("span", { class: kind, text })]];
  updateTable("events", columns, events);
}

/** @param {{ id: number, node: { version: string } | null, listed: { clients: Record<string, string> } | null }[]} members */
function showAddresses(members) {
  const rows = members.map(({ id, node, listed }) => ({ Member: `n${id}`, Version: node?.version, ...listed?.clients }));
  const titles = [...new Set(rows.flatMap(Object.keys))];
  updateTable("addresses", titles.map((title) => [title, (row) => row[title] || "–"]), rows);
}

/**
 * Shows each budget on the node where it is fullest, with the refusals of all nodes.
 * @param {{ id: number, budgets?: { service: string, name: string, unit: string, used: number, limit: number, refusals: number }[] }[]} nodes
 */
function showBudgets(nodes) {
  const all = nodes.flatMap(({ id, budgets = [] }) => budgets.map((meter) => ({ ...meter, id, key: `${meter.service} ${meter.name}`, share: meter.used / (meter.limit || 1) })));
  const rows = [...new Set(all.map(({ key }) => key))].map((wanted) => {
    const meters = all.filter(({ key }) => key === wanted).sort((a, b) => b.share - a.share);
    const { service, name, id, unit, used, limit, share } = meters[0];
    const amount = unit === "bytes" ? bytes : whole;
    return { service, name: name.replaceAll("_", " "), id, used: amount(used), limit: amount(limit), percent: Math.floor(100 * share), refusals: meters.reduce((sum, it) => sum + it.refusals, 0) };
  });
  const use = ({ percent }) => make("span", { class: percent >= 80 && "pill warn", text: `${percent}%` });
  updateTable("budgets", [
    ["Service", (row) => row.service], ["Budget", (row) => row.name], ["Fullest on", (row) => `n${row.id}`], ["Used", (row) => row.used, "right"],
    ["Limit", (row) => row.limit, "right"], ["Use", use, "right"], ["Refusals", (row) => whole(row.refusals), "right"],
  ], rows);
}

/**
 * Refills a table only if its rows have changed, so that the user can select and copy text.
 * @param {string} id
 * @param {unknown[][]} columns
 * @param {object[]} rows
 */
function updateTable(id, columns, rows) {
  const [table, state] = [byId(id), JSON.stringify(rows)];
  if (table.dataset.state !== state) fillTable(table, columns, rows, "None yet.");
  table.dataset.state = state;
}

/** Shows the cards of some groups. Cards that are already in place are not moved. */
function showGroups(place, cluster, names) {
  const cards = names.map((name) => byId(`group-${name}`) ?? newGroup(name));
  if (cards.length !== place.children.length || cards.some((card, i) => place.children[i] !== card)) place.replaceChildren(...cards);
  cards.forEach((card, i) => fillGroup(card, cluster, names[i]));
}

/** Reuses the buttons across redraws, so that they keep the keyboard focus. */
function showChooser(names) {
  const chooser = byId("groups-shown");
  const button = (name) => make("button", { text: name, type: "button", click: () => { clicked = name; showCluster(...latest); } });
  if (chooser.children.length !== names.length) chooser.replaceChildren(...names.map(button));
  for (const one of chooser.children) one.setAttribute("aria-pressed", String(one.textContent === chosen));
}

const COLUMNS = [
  ["Member", (m) => memberCell(m)],
  ["Role", (m) => m.group?.role ?? "no answer"],
  ["Votes", (m) => (m.listed ? (m.listed.votes ? "yes" : "no") : "–")],
  ["Term", (m) => m.group && make("span", { class: `chip ${termClass(m.group.term)}`, text: String(m.group.term) })],
  ["Committed", (m) => m.group && whole(m.group.commit), "right"],
  ["Match / next", (m, c) => matchCell(m, c), "right"],
  ["Heard", (m, c) => heardCell(m, c), "right"],
  ["Round trip", (m, c) => told(tripBetween(c.cluster, c.leader?.id, m.id), micros), "right"],
  ["Clients", (m) => m.node && whole(m.node.connections + (m.node.kv?.connections ?? 0)), "right"],
  ["fdatasync p99", (m, c) => told(c.history.now("fsync99", m.id), micros), "right"],
  ["Log", (m) => m.node && `${m.node.segments} × ${bytes(m.node.segment_bytes / Math.max(1, m.node.segments))}`, "right"],
  ["Snapshots", (m) => m.node && (m.node.snapshots ? `${m.node.snapshots}, ${bytes(m.node.snapshot_bytes)}` : "none"), "right"],
  ["Disk free", (m) => diskCell(m), "right"],
  ["Memory", (m) => m.node && bytes(m.node.resident_bytes), "right"],
  ["Up", (m) => m.node && span(m.node.uptime_ms), "right"],
];

function told(value, how) {
  return value === null || value === undefined ? "–" : how(value);
}

function diskCell({ node }) {
  if (!node) return null;
  const free = told(node.disk_free_bytes, bytes);
  return (node.room ?? "enough") === "enough" ? free : make("b", { class: "bad", text: `${free}, full` });
}

function memberCell(member) {
  return make("b", { text: `n${member.id}${stateOf(member)}`, title: member.group?.missing });
}

/** Describes a member's problem, if it has one. */
function stateOf({ node, group, listed }) {
  if (!listed) return " (left the cluster)";
  if (!node) return listed.admin ? " (no answer)" : " (added, has not started yet)";
  if (group?.stranded) return " (its disk lost entries, and no leader can resend them)";
  if (group?.missing) return " (its disk lost entries)";
  return node.serving && (node.kv?.serving ?? true) ? "" : " (catching up)";
}

function matchCell(member, { leader }) {
  const follower = leader?.group.followers.find((follower) => follower.id === member.id);
  if (follower) return `${whole(follower.matched)} / ${whole(follower.next)}`;
  return member.id === leader?.id ? `${whole(leader.group.durable)} durable` : "–";
}

function heardCell(member, { leader }) {
  const follower = leader?.group.followers.find((follower) => follower.id === member.id);
  return follower ? `${span(follower.heard_ms)} ago` : "–";
}

function showMembers(cluster, history) {
  const members = membersOf(cluster, chosen);
  const context = { cluster, history, leader: leading(members) };
  const head = byId("members-head");
  if (!head.firstChild) head.append(make("tr", {}, ...COLUMNS.map(([title, , side]) => make("th", { text: title, class: side, scope: "col" }))));
  const cell = (member) => ([title, value, side]) => {
    const content = value(member, context);
    return make("td", { class: side, "data-label": title }, content === null || content === undefined || content === false ? "–" : content);
  };
  byId("members").replaceChildren(...members.map((member) => make("tr", {}, ...COLUMNS.map(cell(member)))));
}
