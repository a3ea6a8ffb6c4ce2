// The clients page: each node's connections and the cluster's sessions, polled while the page is open.

import { byId, fillTable, make, say, span, whole } from "./dom.js";
import { refreshUsage } from "./usage.js";

const EVERY_MS = 2000;
/** Each listed client adds this much to the polling interval. */
const EACH_MS = 10;
let timer = null;
let open = 0;

export function openClients() {
  refresh(++open);
}

export function closeClients() {
  open++;
  clearTimeout(timer);
}

/** `turn` identifies this opening of the page, so that stale polls stop. */
async function refresh(turn) {
  let listed = 0;
  try {
    const [answer] = await Promise.all([fetch("/dashboard/clients/all"), refreshUsage()]);
    if (turn !== open) return;
    if (answer.ok) listed = show(await answer.json());
  } catch {
    say(byId("clients-note"), "The node does not answer; retrying.");
  }
  if (turn === open) timer = setTimeout(() => refresh(turn), EVERY_MS + EACH_MS * listed);
}

const CLIENTS = [
  ["Client", (c) => make("code", { text: c.peer.includes(":") ? `[${c.peer}]:${c.port}` : `${c.peer}:${c.port}` })],
  ["At", (c) => `n${c.node}`],
  ["Service", (c) => (c.service === "etcd" ? "etcd" : "ZooKeeper")],
  ["Session or user", (c) => (c.session ? make("code", { text: c.session }) : c.user ?? (c.service === "etcd" ? "–" : "none yet"))],
  ["Idle", (c) => span(c.idle_ms), "right"],
  ["Outstanding", (c) => whole(c.outstanding), "right"],
  ["Requests", (c) => whole(c.received), "right"],
  ["Watches", (c) => (c.service === "etcd" && c.watches ? `${whole(c.watches)} ${c.watches === 1 ? "stream" : "streams"}` : whole(c.watches)), "right"],
  ["Last request", (c) => (!c.last || c.last === "NA" ? "–" : c.last)],
  ["Mean latency", (c) => (c.mean_ms === undefined ? "–" : `${c.mean_ms.toFixed(1)}\u2009ms`), "right"],
];

const SESSIONS = [
  ["Session", (s) => make("code", { text: s.session })],
  ["Attached to", (s) => `n${s.server}`],
  ["Times out after", (s) => span(s.timeout_ms), "right"],
  ["Ephemeral znodes", (s) => whole(s.ephemerals), "right"],
];

/** Returns how many clients are listed. */
function show({ nodes, sessions, sessions_total: alive }) {
  const told = Object.entries(nodes).map(([node, answer]) => ({ node, ...answer }));
  const clients = told.flatMap(({ node, clients = [] }) => clients.map((client) => ({ ...client, node })));
  const total = told.reduce((sum, { clients_total: count = 0 }) => sum + count, 0);
  const silent = told.filter(({ clients }) => !clients).map(({ node }) => `n${node}`);
  // Sort by outstanding requests, then by most recent activity.
  clients.sort((a, b) => b.outstanding - a.outstanding || a.idle_ms - b.idle_ms);
  fillTable(byId("clients"), CLIENTS, clients, "No client is connected.");
  fillTable(byId("sessions"), SESSIONS, sessions, "There are no sessions.");
  say(byId("clients-note"), count(total, clients.length, "connected") + (silent.length ? `; ${silent.join(", ")} did not answer` : ""));
  say(byId("sessions-note"), count(alive, sessions.length, "alive"));
  return clients.length;
}

function count(all, listed, word) {
  return `${whole(all)} ${word}${listed < all ? `; ${whole(listed)} of them are listed` : ""}`;
}
