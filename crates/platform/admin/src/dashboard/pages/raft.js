// The Raft page: who leads, the picture, the groups' logs and each member's progress.

import { byId, bytes, make, micros, say, span, termClass, whole } from "./dom.js";
import { listed } from "./health.js";
import { fillGroup, newGroup } from "./logs.js";
import { activeGroup, groupNames, leading, membersOf, serviceTitle } from "./members.js";
import { drawMembers, tripBetween } from "./picture.js";

/** The group in the picture, and the one that the user clicked, if any. */
let [chosen, clicked] = [null, null];
/** The arguments of the last call to `showRaft`. */
let latest = [];

/** Draws the groups' current state. */
export function showRaft(cluster, history) {
  latest = [cluster, history];
  const names = groupNames(cluster);
  chosen = names.includes(clicked) ? clicked : activeGroup(cluster, chosen);
  say(byId("leaders"), `${whoLeads(cluster)}.`);
  showChooser(names);
  byId("picture").querySelector("svg")?.remove();
  byId("picture").append(drawMembers(cluster, chosen));
  showMembers(cluster, history);
  showGroups(byId("groups"), cluster, names.filter((name) => name === chosen));
  showGroups(byId("other-groups"), cluster, names.filter((name) => name !== chosen));
}

/** `n2 leads ZooKeeper and etcd, n1 leads Membership`; a group without a leader comes first. @param {object} cluster */
function whoLeads(cluster) {
  const groups = groupNames(cluster).map((name) => ({ name, id: leading(membersOf(cluster, name))?.id ?? 0 }));
  const ids = [...new Set(groups.map(({ id }) => id))].sort((a, b) => (a && b ? 0 : a - b));
  const led = (id) => listed(groups.filter((group) => group.id === id).map(({ name }) => serviceTitle(name)));
  return ids.map((id) => `${id ? `n${id} leads` : "Nobody leads"} ${led(id)}`).join(", ");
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
  const button = (name) => make("button", { text: serviceTitle(name), value: name, type: "button", click: () => { clicked = name; showRaft(...latest); } });
  if (chooser.children.length !== names.length) chooser.replaceChildren(...names.map(button));
  for (const one of chooser.children) one.setAttribute("aria-pressed", String(one.value === chosen));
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
  ["fdatasync p99", (m, c) => told(c.history.now("fsync99", m.id), micros), "right"],
  ["Log", (m) => m.node && `${m.node.segments} × ${bytes(m.node.segment_bytes / Math.max(1, m.node.segments))}`, "right"],
  ["Snapshots", (m) => m.node && (m.node.snapshots ? `${m.node.snapshots}, ${bytes(m.node.snapshot_bytes)}` : "none"), "right"],
  ["Disk free", (m) => diskCell(m), "right"],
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
