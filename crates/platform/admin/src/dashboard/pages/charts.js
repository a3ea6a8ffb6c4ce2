// The Figures page. The members' last five minutes come from the stream. Longer ranges, and the workers' figures, are fetched.

import { byId, make, say } from "./dom.js";
import { valueOf } from "./figures.js";
import { showPlots } from "./plots.js";
import { ask } from "./requests.js";

/**
 * @typedef {{ title: string, stepMs: number, steps: number, everyMs: number }} Range
 * @typedef {Record<string, (number | null)[]>} Series
 * @typedef {{ range: Range, at: number, members: Record<string, Series>, workers: Series, unanswered: number[] }} Fetched
 * @typedef {{ at: number, value: number | null }[]} Points
 * @typedef {{ nodes: { id: number }[], unreachable: number[], workers?: object }} Cluster
 */

const MINUTE_MS = 60_000;
/** @type {Range[]} */
const RANGES = [
  { title: "5 min", stepMs: 5000, steps: 60, everyMs: 5000 },
  { title: "1 h", stepMs: MINUTE_MS, steps: 60, everyMs: 30_000 },
  { title: "6 h", stepMs: 3 * MINUTE_MS, steps: 120, everyMs: MINUTE_MS },
  { title: "24 h", stepMs: 10 * MINUTE_MS, steps: 144, everyMs: MINUTE_MS },
];
const [LIVE] = RANGES;
/** Samples of the stream that are this far apart are not joined by a line. */
const GAP_MS = 5000;

let range = LIVE;
/** @type {Fetched | undefined} */
let fetched;
let dueAt = 0;
let redraw = () => {};

async function fetchRange() {
  const wanted = range;
  dueAt = Infinity;
  try {
    const answer = await ask("GET", `/dashboard/history/${wanted.stepMs}/${wanted.steps}`);
    if (wanted !== range) return;
    fetched = { ...answer, range, at: Date.now() };
    say(byId("ranges-note"), answer.unanswered.length ? `Nodes that did not answer: ${answer.unanswered.length}.` : "");
  } catch (error) {
    say(byId("ranges-note"), /** @type {Error} */ (error).message);
  }
  dueAt = Date.now() + range.everyMs;
  redraw();
}

/** @param {Series | undefined} series @param {string} key @returns {Points} */
function pointsOf(series, key) {
  const { at = 0 } = fetched ?? {};
  // Every node measures its memory, so that tells when it was running.
  return (series?.memory ?? []).map((memory, step) => ({
    at: at - (range.steps - 1 - step) * range.stepMs,
    value: memory === null ? null : valueOf(key, Object.keys(series ?? {}), (name) => series?.[name]?.[step]),
  }));
}

/** @param {Cluster} cluster @param {{ of: (key: string, node: number) => Points }} history */
export function updatePage(cluster, history) {
  redraw = () => updatePage(cluster, history);
  const hasWorkers = Object.keys(cluster.workers ?? {}).length > 0;
  if ((range !== LIVE || hasWorkers) && Date.now() >= dueAt) fetchRange();
  const known = fetched?.range === range ? fetched : undefined;
  // Silent members keep their lines, so that the colours do not shift.
  const members = [...cluster.nodes.map(({ id }) => id), ...cluster.unreachable].sort((a, b) => a - b);
  const gap = range.everyMs + 1.5 * range.stepMs;
  const linesOf = (/** @type {string} */ key) => [
    ...members.map((id) => (range === LIVE
      ? { name: `n${id}`, gap: GAP_MS, points: history.of(key, id) }
      : { name: `n${id}`, gap, points: pointsOf(known?.members[id], key) })),
    ...(hasWorkers ? [{ name: "workers", hue: "hue-grey", gap, points: pointsOf(known?.workers, key) }] : []),
  ];
  showPlots(byId("plots"), linesOf, range.stepMs * range.steps, range === LIVE);
}

/** @param {Range} chosen */
function choose(chosen) {
  [range, dueAt] = [chosen, 0];
  RANGES.forEach((it, i) => choices[i].setAttribute("aria-pressed", String(it === range)));
  redraw();
}

const choices = RANGES.map((it) => make("button", { type: "button", text: it.title, click: () => choose(it) }));
byId("ranges")?.replaceChildren(...choices);
choose(LIVE);
