// The workers on the overview: one row for each rack, and then the workers that need attention.

import { byId, bytes, fillTable, make, say, span } from "./dom.js";

/** The most workers to list. */
const ROWS_MAX = 10;

/**
 * @typedef {{ version: string, resident_bytes: number, uptime_ms: number, writes?: { service: string, refused?: string }[] }} Status
 * @typedef {{ admin: string | null, rack: string, draining: boolean, status: Status | null }} Listed
 * @typedef {Listed & { id: string, state: string }} Worker
 * @typedef {{ by?: number, workers?: Record<string, Listed> }} Cluster
 */

/** The states from worst to best, each with its colour. @type {Record<string, string>} */
const TONES = { down: "bad", "writes fail": "bad", draining: "warn", serves: "good" };

/** @param {Listed} worker */
function stateOf({ status, draining }) {
  if (!status) return "down";
  if (status.writes?.some(({ refused }) => refused)) return "writes fail";
  return draining ? "draining" : "serves";
}

/** All workers, the worst first. @param {Cluster} cluster @returns {Worker[]} */
function workersOf({ workers = {} }) {
  const rank = (/** @type {Worker} */ { state }) => Object.keys(TONES).indexOf(state);
  return Object.entries(workers).map(([id, worker]) => ({ ...worker, id, state: stateOf(worker) })).sort((a, b) => rank(a) - rank(b));
}

/** @param {Cluster} cluster */
export function showWorkers(cluster) {
  const all = workersOf(cluster);
  byId("workers-card")?.toggleAttribute("hidden", !all.length);
  if (!all.length) return;
  const count = (/** @type {Worker[]} */ workers, /** @type {string} */ state) => String(workers.filter((it) => it.state === state).length);
  const racks = [...new Set(all.map(({ rack }) => rack))].sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  const inRack = (/** @type {string} */ rack) => all.filter((it) => it.rack === rack);
  fillTable(byId("racks"), [
    ["Rack", (/** @type {string} */ rack) => rack || "none"],
    ...["serves", "draining", "down"].map((state) => [state === "serves" ? "Serving" : state[0].toUpperCase() + state.slice(1), (/** @type {string} */ rack) => count(inRack(rack), state), "right"]),
  ], racks, "");
  const odd = all.length > ROWS_MAX ? all.filter(({ state }) => state !== "serves") : all;
  const here = all.some(({ id }) => Number(id) === cluster.by) ? " This node is a worker: open a voter's dashboard for the services' data." : "";
  const hidden = odd.length > ROWS_MAX ? ` ${odd.length} need attention; \`quorate status --workers\` lists them all.` : "";
  say(byId("workers-note"), `${all.filter(({ status }) => status).length} of ${all.length} workers answer.${hidden}${here}`);
  byId("workers")?.toggleAttribute("hidden", !odd.length);
  fillTable(byId("workers"), [
    ["Worker", (/** @type {Worker} */ { id }) => `n${id}`],
    ["State", (/** @type {Worker} */ { state }) => make("span", { class: `pill ${TONES[state]}`, text: state })],
    ["Rack", (/** @type {Worker} */ { rack }) => rack || "–"],
    ["Admin", (/** @type {Worker} */ { admin }) => admin ?? "–"],
    ["Memory", (/** @type {Worker} */ { status }) => (status ? bytes(status.resident_bytes) : "–"), "right"],
    ["Up", (/** @type {Worker} */ { status }) => (status ? span(status.uptime_ms) : "–"), "right"],
  ], odd.slice(0, ROWS_MAX), "");
}
