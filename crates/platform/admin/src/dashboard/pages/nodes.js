// The Nodes page: all voters and workers, their drains, and the invitations for further hosts.

import { actionButton, buttons, copyable, flags, loader, quote, requireUsers } from "./actions.js";
import { byId, bytes, date, fillTable, make, say, span } from "./dom.js";
import { ACTED, ask, path } from "./requests.js";

/**
 * @typedef {{ id: number, rack?: string, draining?: boolean, version?: string, disk_free_bytes?: number | null, uptime_ms: number,
 *   redis?: { state: string, placed?: number[], instances?: { chain: string, placed: number[] }[] } }} Status
 * @typedef {{ address: string, votes?: boolean, rack?: string, draining?: boolean, status?: Status | null }} Listed
 * @typedef {{ nodes: Status[], members: Record<string, Listed>, workers?: Record<string, Listed> }} Cluster
 * @typedef {{ id: string, role: string, host: string, rack: string, draining: boolean, status?: Status | null }} Row
 * @typedef {{ draining: boolean, drained: boolean, obstacle: string | null, holdings: Record<string, number | null> }} Drain
 * @typedef {{ id: string, role: string, uses: number | null, expires_unix_s: number | null }} Invitation
 * @typedef {import("./actions.js").Action} Action
 */

const DRAINS_EVERY_MS = 2000;
const filter = /** @type {HTMLInputElement} */ (byId("all-nodes-filter"));
/** @type {Row[]} */
let rows = [];
/** The progress of each draining node. @type {Map<string, Drain>} */
const drains = new Map();
let drainsAskedAt = -Infinity;

/** @type {Action} */
const INVITE = {
  title: "Invite hosts",
  text: "A host that joins sees all data. With the role “auto”, it becomes a voter while the cluster has too few.",
  fields: [
    { name: "role", label: "Role", choices: ["auto", "voter", "worker"] },
    { name: "uses", label: "Number of hosts", type: "number", value: "1" },
    { name: "hours", label: "Hours until the token expires", type: "number", value: "24" },
  ],
  commands: ({ role, uses, hours }) => [["quorate", "invite", ...flags({ role, uses, expires: hours && `${hours}h` })]],
  async run({ role, uses, hours }) {
    const { token } = await ask("POST", "/invitations", { role, uses: Number(uses), valid_s: 3600 * Number(hours) });
    return [make("p", { text: "The token is shown only once." }), copyable("Run this on each host", `quorate join ${quote(token)}`)];
  },
};

/** @param {Invitation} invitation @returns {Action} */
function revoke({ id }) {
  return {
    title: `Revoke the invitation ${id}`,
    text: "No further host can join with its token. The nodes that have used it stay.",
    destroys: true,
    commands: () => [["quorate", "invite", "--revoke", id]],
    run: async () => void await ask("DELETE", path`/invitations/${id}`),
  };
}

/** Names the chains of Redis on a node that have a replica on every other node that is not draining. @param {string} id */
function warnOfReplicas(id) {
  const redis = rows.find((row) => row.id === id)?.status?.redis;
  const others = rows.filter((row) => row.id !== id && !row.draining).map((row) => Number(row.id));
  const chains = [...redis?.state === "serving" ? [{ chain: "default", placed: redis.placed ?? others }] : [], ...redis?.instances ?? []];
  const stuck = chains.filter(({ placed }) => others.every((other) => placed.includes(other))).map(({ chain }) => chain);
  return stuck.length ? `No other node can take its replicas of Redis (${stuck.join(", ")}). The drain waits until you add a node, or lower their number.` : "";
}

/** @param {Row} row @returns {Action} */
function drain({ id }) {
  return {
    title: `Drain n${id}`,
    text: "The node's data, work and leadership move to other nodes. You can cancel the drain.",
    destroys: true,
    warning: () => warnOfReplicas(id),
    commands: () => [["quorate", "node", "drain", id, "--no-wait"]],
    run: async () => void await ask("POST", path`/drain/${id}`),
  };
}

/** @param {Row} row @returns {Action} */
function cancelDrain({ id }) {
  return {
    title: `Stop draining n${id}`,
    text: "The node takes data and work again.",
    commands: () => [["quorate", "node", "drain", id, "--cancel"]],
    run: async () => void await ask("DELETE", path`/drain/${id}`),
  };
}

/** @param {Row} row @returns {Action} */
function remove({ id }) {
  return {
    title: `Remove n${id}`,
    text: "The worker leaves the cluster for good. Its host needs a new invitation to return.",
    destroys: true,
    confirmation: `n${id}`,
    commands: () => [["quorate", "node", "remove", id]],
    run: async () => void await ask("POST", path`/remove/${id}`),
  };
}

/** The state, its colour, and what a drain waits for. @param {Row} row @returns {[string, string, string]} */
function stateOf({ id, status, draining }) {
  const progress = drains.get(id);
  if (!draining) return status ? ["up", "good", ""] : ["down", "bad", ""];
  if (progress?.drained) return ["drained", "", ""];
  const left = Object.entries(progress?.holdings ?? {}).filter(([, count]) => count !== 0).map(([what, count]) => `${what}: ${count ?? "not known"}`);
  return [status ? "draining" : "down, draining", status ? "warn" : "bad", progress?.obstacle ?? left.join(", ")];
}

/** @type {import("./actions.js").Columns<Row>} */
const COLUMNS = [
  ["Node", ({ id }) => make("b", { text: `n${id}` })],
  ["Role", ({ role }) => role],
  ["Address", ({ host }) => host],
  ["Rack", ({ rack }) => rack || "–"],
  ["Version", ({ status }) => status?.version ?? "–"],
  ["Disk free", ({ status }) => (typeof status?.disk_free_bytes === "number" ? bytes(status.disk_free_bytes) : "–"), "right"],
  ["Up", ({ status }) => (status ? span(status.uptime_ms) : "–"), "right"],
  ["State", (row) => {
    const [text, tone, detail] = stateOf(row);
    return make("span", {}, make("span", { class: `pill ${tone}`, text }), ` ${detail}`);
  }, "wide"],
];

/** @param {Row} row */
function actionsOf(row) {
  const canGo = row.role === "worker" && (!row.status || stateOf(row)[0] === "drained");
  return buttons(canGo && actionButton("Remove", "members", remove(row)),
    row.draining ? actionButton("Stop draining", "members", cancelDrain(row)) : actionButton("Drain", "members", drain(row)));
}

/** Replaces the buttons only when they change, so that an update takes neither a click nor the focus. */
function show() {
  const table = /** @type {HTMLTableElement} */ (byId("all-nodes"));
  const shown = rows.filter((row) => [`n${row.id}`, row.role, row.host, row.rack, stateOf(row)[0]].join(" ").includes(filter.value.trim()));
  const state = JSON.stringify(shown.map((row) => [row.id, row.role, stateOf(row)[0]]));
  if (table.dataset.state !== state) fillTable(table, [...COLUMNS, ["", actionsOf, "right"]], shown, "No node matches.");
  else shown.forEach((row, i) => COLUMNS.forEach(([, cell], column) => table.tBodies[0].rows[i].cells[column].replaceChildren(cell(row))));
  table.dataset.state = state;
  say(byId("all-nodes-note"), `${rows.filter(({ status }) => status).length} of ${rows.length} nodes answer.`);
}

async function askDrains() {
  drainsAskedAt = Infinity;
  for (const { id, draining } of rows) {
    const progress = draining && await ask("GET", path`/drain/${id}`).catch(() => null);
    if (progress) drains.set(id, progress);
    else drains.delete(id);
  }
  drainsAskedAt = performance.now();
}

/** @param {Cluster} cluster */
export function updatePage({ nodes, members, workers = {} }) {
  const ofMembers = Object.entries(members).map(([id, { address, votes }]) => {
    const status = nodes.find((node) => String(node.id) === id);
    return { id, role: votes ? "voter" : "learner", host: address, rack: status?.rack ?? "", draining: Boolean(status?.draining), status };
  });
  const ofWorkers = Object.entries(workers).map(([id, { address, rack = "", draining = false, status }]) => ({ id, role: "worker", host: address, rack, draining, status }));
  rows = [...ofMembers, ...ofWorkers];
  show();
  if (performance.now() - drainsAskedAt > DRAINS_EVERY_MS) askDrains();
}

/** @type {import("./actions.js").Columns<Invitation>} */
const INVITATION = [
  ["Id", ({ id }) => make("code", { text: id })],
  ["Role", ({ role }) => role],
  ["Hosts left", ({ uses }) => String(uses ?? "any"), "right"],
  ["Expires", ({ expires_unix_s: at }) => (at ? date(1000 * at) : "never"), "wide"],
  ["", (invitation) => actionButton("Revoke", "members", revoke(invitation)), "right"],
];

filter.addEventListener("input", show);
addEventListener(ACTED, () => drains.clear());
byId("invitations-actions")?.replaceChildren(actionButton("Invite", "members", INVITE));

export const openPage = loader("invitations", "members",
  () => requireUsers("invitations").then(() => ask("GET", "/invitations")),
  (all) => fillTable(byId("invitations"), INVITATION, all, "No token can be used."));
