// The Jobs page: the list of jobs, and one job's attempts on a timeline with a row for each slot.

import { byId, clock, draw, fillTable, make, say, span, whole } from "./dom.js";
import { account, hasGrant, send } from "./requests.js";
import { withFindings } from "./services.js";
import { fetchWithKey } from "./session.js";

/**
 * @typedef {{ total: number, done: number }} Tasks
 * @typedef {{ id: string, node: number, state: string, is_backup: boolean, is_local: boolean, started_ms: number, ended_ms: number | null,
 *   input: string, failure: { message: string, stderr: string } | null }} Attempt
 * @typedef {{ id: number, name: string, user: string, output: string, state: string, submitted_ms: number, elapsed_ms: number, maps: Tasks,
 *   reduces: Tasks, counters: Record<string, Record<string, number>>, cause: Attempt | null }} Job
 * @typedef {{ rows: Attempt[][], setbacks: number, longest_ms: number }} NodeRows
 * @typedef {{ nodes: { jobs?: { slots: number | null, busy_slots: number, running: number, submitted: number } }[] }} Cluster
 */

/** @type {Record<string, string>} */
const TONES = { succeeded: "good", failed: "bad", aborting: "warn", killed: "warn" };
/** @type {Record<string, string>} */
const COLOURS = {
  map: "--t0", reduce: "--t2", "run again": "--line0", backup: "--line3", "output lost": "--t1", "failed or lost": "--bad", stopped: "--line", "commit, cleanup": "--soft",
};
const [WIDTH, LEFT, TOP, ROW] = [1100, 48, 30, 22];
/** A timeline with more rows shows only the nodes that need attention most. */
const ROWS_MAX = 32;
const LOGS_MAX = 500;
const SETBACKS = ["failed", "lost", "output_lost"];
const LOCALITY = [["Data-local map tasks", "on a node with their input"], ["Rack-local map tasks", "in its rack"], ["Other local map tasks", "elsewhere"]];
/** @type {[string, (job: Job) => string | Node, string?][]} */
const COLUMNS = [
  ["Job", ({ id }) => make("a", { href: `#jobs/${id}`, text: `Job ${id}` })],
  ["Name", ({ name }) => name], ["User", ({ user }) => user],
  ["State", ({ state }) => make("span", { class: `pill ${TONES[state] ?? ""}`, text: state })],
  ["Maps", ({ maps }) => fraction(maps), "right"], ["Reduces", ({ reduces }) => fraction(reduces), "right"],
  ["Submitted", (job) => clock(job.submitted_ms), "right"], ["Time", (job) => span(job.elapsed_ms), "right"], ["Output", ({ output }) => output],
];

/** The selected job (0 means the newest), whether to draw all nodes, and the content currently shown. */
const shown = { id: 0, hasAllNodes: false, list: "", job: "", nextLoad: 0 };

/** @param {Cluster} cluster */
export function summarize(cluster) {
  return withFindings("jobs", cluster, summarizeUse(cluster));
}

/** @param {Cluster} cluster @returns {import("./services.js").Summary} */
function summarizeUse({ nodes }) {
  const on = nodes.flatMap(({ jobs }) => (jobs && jobs.slots !== null ? [jobs] : []));
  if (on.length === 0) return { state: "off", text: "Jobs are off.", next: "Set slots in the [jobs] table of each node." };
  const slots = on.reduce((sum, node) => sum + (node.slots ?? 0), 0);
  const busy = on.reduce((sum, node) => sum + node.busy_slots, 0);
  const running = Math.max(...nodes.map(({ jobs }) => jobs?.running ?? 0));
  if (nodes.every(({ jobs }) => !jobs?.submitted)) return { state: "unused", text: "No job has run yet.", next: "Start one with quorate mr run." };
  if (running === 0) return { state: "healthy", text: "No job is running." };
  if (slots === 0) return { state: "busy", text: "Jobs are waiting for a worker.", next: "Start a node that has slots." };
  return { state: "busy", text: `${running === 1 ? "One job uses" : `${running} jobs use`} ${busy} of ${slots} slots.` };
}

/** @param {Cluster} cluster */
export function updatePage(cluster) {
  const { state, text, next } = summarize(cluster);
  const note = `${text} ${next ?? ""}`;
  if (state === "off" || state === "unused") say(byId("jobs-note"), note);
  else if (Date.now() >= shown.nextLoad) refresh(note);
}

/** For a user who does not see the cluster's state, nor the jobs of others. */
export function updateOwnPage() {
  if (Date.now() >= shown.nextLoad) refresh("");
}

export const GRANT = "jobs";

/** Selects the job that the URL names. */
export function openPage() {
  const id = Number(location.hash.split("/")[1]) || 0;
  if (id === shown.id) return;
  shown.id = id;
  refresh(byId("jobs-note")?.textContent ?? "");
  scrollTo(0, 0);
}

/** A large job takes longer to load, so it is loaded less often. @param {string} note */
async function refresh(note) {
  const began = Date.now();
  shown.nextLoad = Infinity;
  say(byId("jobs-note"), await load().then(() => note, (error) => `Cannot list the jobs: ${error.message}.`));
  shown.nextLoad = Date.now() + Math.min(10000, 500 + 10 * (Date.now() - began));
}

/** @param {string} path */
async function get(path) {
  const response = await fetchWithKey(path);
  const body = await response.json();
  if (!response.ok) throw new Error(body.error);
  return body;
}

async function load() {
  const viewer = await account();
  /** @type {Job[]} */
  const all = await get("/jobs");
  const jobs = all.reverse().filter(({ user }) => hasGrant(viewer, "status") || user === viewer.name);
  const job = jobs.find(({ id }) => id === shown.id) ?? jobs[0];
  const now = { list: JSON.stringify(jobs), job: JSON.stringify(job) };
  if (now.list !== shown.list) fillTable(byId("jobs-list"), COLUMNS, jobs, "No job has run yet.");
  if (job && now.job !== shown.job) showJob(await get(`/jobs/${job.id}/attempts`), await get(`/jobs/${job.id}`));
  Object.assign(shown, now);
}

/** @param {Tasks} tasks */
function fraction({ done, total }) {
  return `${whole(done)} of ${whole(total)}`;
}

/** @param {Attempt[]} attempts @param {Job} job */
function showJob(attempts, job) {
  byId("jobs-detail")?.removeAttribute("hidden");
  say(byId("jobs-title"), `Job ${job.id}${job.name && `: ${job.name}`}`);
  say(byId("jobs-facts"), `${fraction(job.maps)} maps and ${fraction(job.reduces)} reduces in ${span(job.elapsed_ms)}; ${job.state}. Each bar is an attempt; click it for its log.`);
  const failure = job.cause ? [make("p", { text: describe(job.cause) }), make("pre", { class: "scroll", text: job.cause.failure?.stderr ?? "" })] : [];
  byId("jobs-failure")?.replaceChildren(...failure);
  const nodes = nodesOf(job, attempts);
  say(byId("jobs-spread"), spread(job, attempts, nodes.length));
  showTimeline(job, nodes);
  offerLogs(job, attempts);
  const counters = Object.entries(job.counters).flatMap(([group, all]) => Object.entries(all).map(([name, value]) => [group, name, whole(value)]));
  /** @type {[string, (row: string[]) => string, string?][]} */
  const columns = [["Group", (row) => row[0]], ["Counter", (row) => row[1]], ["Value", (row) => row[2], "right"]];
  fillTable(byId("jobs-counters"), columns, counters, "There are no counters.");
}

/** Lists the attempts for the keyboard, the failed ones first. @param {Job} job @param {Attempt[]} attempts */
function offerLogs(job, attempts) {
  const list = /** @type {HTMLSelectElement} */ (byId("jobs-attempt"));
  const chosen = attempts.find(({ id }) => id === list.value);
  const listed = [...attempts].sort((a, b) => Number(!a.failure) - Number(!b.failure)).slice(0, LOGS_MAX);
  const options = [...new Set([...listed, chosen ?? []].flat())].map(({ id, state }) => new Option(`${id}, ${state.replace("_", " ")}`, id, false, id === chosen?.id));
  list.replaceChildren(new Option("Choose an attempt", ""), ...options);
  list.onchange = () => showLog(job.id, list.value);
  if (!chosen) showLog(job.id, "");
}

/** @param {number} job @param {string} attempt */
async function showLog(job, attempt) {
  const [list, place] = [/** @type {HTMLSelectElement} */ (byId("jobs-attempt")), byId("jobs-log")];
  if (![...list.options].some(({ value }) => value === attempt)) list.append(new Option(attempt, attempt));
  list.value = attempt;
  place?.replaceChildren();
  if (!attempt) return;
  const log = await send("GET", `/jobs/${job}/logs/${attempt}`).then((answer) => answer.text()).then(
    (text) => (text ? make("pre", { class: "data mono", tabindex: 0, text }) : make("p", { class: "soft", text: "The attempt has written nothing to its log." })),
    (error) => make("p", { class: "error", text: error.message }));
  if (list.value !== attempt) return;
  place?.replaceChildren(log);
  place?.scrollIntoView({ block: "nearest" });
}

/** Summarizes where the attempts ran, and how many went wrong. @param {Job} job @param {Attempt[]} attempts @param {number} nodes */
function spread(job, attempts, nodes) {
  const setbacks = SETBACKS.map((state) => /** @type {const} */ ([attempts.filter((it) => it.state === state).length, state.replace("_", " ")]));
  const maps = LOCALITY.map(([name, where]) => /** @type {const} */ ([job.counters["Job Counters"]?.[name] ?? 0, where]));
  const [wrong, near] = [setbacks, maps].map((counts) => counts.filter(([count]) => count > 0).map(([count, what]) => `${whole(count)} ${what}`).join(", "));
  return `${whole(attempts.length)} attempts on ${nodes === 1 ? "one node" : `${whole(nodes)} nodes`}${wrong && `: ${wrong}`}.${near && ` Maps ran: ${near}.`}`;
}

/** @param {Job} job @param {NodeRows[]} nodes */
function showTimeline(job, nodes) {
  const ranked = [...nodes].sort((a, b) => b.setbacks - a.setbacks || b.longest_ms - a.longest_ms);
  let room = ROWS_MAX;
  const worst = ranked.filter(({ rows }, at) => (room -= rows.length) >= 0 || at === 0);
  const toggle = () => {
    shown.hasAllNodes = !shown.hasAllNodes;
    showTimeline(job, nodes);
  };
  const note = shown.hasAllNodes ? "" : `${worst.length} of ${whole(nodes.length)} nodes: first those with failed or lost attempts, then those with the longest attempts. `;
  const link = make("a", { href: location.hash, text: shown.hasAllNodes ? "Show fewer nodes" : "Show all nodes", click: toggle });
  const isPartial = worst.length < nodes.length;
  byId("jobs-selection")?.replaceChildren(...(isPartial ? [note, link] : []));
  byId("jobs-timeline")?.replaceChildren(timeline(job, (isPartial && !shown.hasAllNodes ? worst : nodes).flatMap(({ rows }) => rows)));
}

/** @param {Attempt} attempt */
function describe({ id, node, state, input, failure }) {
  return `${id} on n${node}${input && `, reading ${input}`}: ${failure?.message ?? state.replace("_", " ")}`;
}

/** @param {Attempt} attempt */
function category({ id, state, is_backup }) {
  const kind = id.split("-")[1];
  if (state === "failed" || state === "lost") return "failed or lost";
  if (state === "stopped" || state === "output_lost") return state.replace("_", " ");
  if (!id.endsWith(".0")) return is_backup ? "backup" : "run again";
  return kind in COLOURS ? kind : "commit, cleanup";
}

/** Puts each attempt into its node's first free row. @param {Job} job @param {Attempt[]} attempts */
function nodesOf(job, attempts) {
  /** @type {Map<number, NodeRows>} */
  const nodes = new Map();
  for (const attempt of [...attempts].sort((a, b) => a.node - b.node || a.started_ms - b.started_ms)) {
    const node = nodes.get(attempt.node) ?? { rows: [], setbacks: 0, longest_ms: 0 };
    const free = node.rows.find((row) => (row.at(-1)?.ended_ms ?? Infinity) <= attempt.started_ms);
    if (free) free.push(attempt);
    else node.rows.push([attempt]);
    node.setbacks += Number(SETBACKS.includes(attempt.state));
    node.longest_ms = Math.max(node.longest_ms, (attempt.ended_ms ?? job.elapsed_ms) - attempt.started_ms);
    nodes.set(attempt.node, node);
  }
  return [...nodes.values()];
}

/** @param {number} x @param {number} y @param {string} text */
function label(x, y, text, anchor = "start") {
  return draw("text", { x, y, text, fill: "var(--soft)", "font-size": 12, "text-anchor": anchor });
}

/** @param {Job} job @param {Attempt[][]} rows */
function timeline(job, rows) {
  const [end, bottom] = [Math.max(job.elapsed_ms, 10), TOP + rows.length * ROW];
  const x = (/** @type {number} */ ms) => LEFT + (ms / end) * (WIDTH - 2 * LEFT);
  const picture = draw("svg", { viewBox: `0 0 ${WIDTH} ${bottom + 24}`, role: "group", "aria-label": "Attempts by node and time" });
  Object.entries(COLOURS).forEach(([name, colour], at) => {
    picture.append(draw("rect", { x: LEFT + at * 120, y: 4, width: 12, height: 12, rx: 2, fill: `var(${colour})` }), label(LEFT + at * 120 + 17, 14, name));
  });
  const step = [1, 2, 5, 10].map((digit) => digit * 10 ** Math.floor(Math.log10(end / 10))).find((ms) => end / ms <= 10) ?? end;
  for (let ms = 0; ms <= end; ms += step) {
    picture.append(draw("path", { d: `M${x(ms)} ${TOP}V${bottom}`, stroke: "var(--line)" }), label(x(ms), bottom + 16, `${ms / 1000} s`, "middle"));
  }
  rows.forEach((row, at) => {
    const y = TOP + at * ROW;
    if (rows[at - 1]?.[0].node !== row[0].node) picture.append(label(0, y + 14, `n${row[0].node}`));
    for (const attempt of row) {
      const width = Math.max(1, x(attempt.ended_ms ?? end) - x(attempt.started_ms) - 1);
      const bar = draw("rect", { x: x(attempt.started_ms), y, width, height: ROW - 4, rx: 2, fill: `var(${COLOURS[category(attempt)]})` });
      const click = (/** @type {Event} */ event) => {
        event.preventDefault();
        showLog(job.id, attempt.id);
      };
      picture.append(draw("a", { href: `#jobs/${job.id}`, tabindex: -1, click }, draw("title", { text: describe(attempt) }), bar));
    }
  });
  return picture;
}
