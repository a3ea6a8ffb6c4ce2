// What the player adds for a lesson: its rule, the switch between its runs, a legend, what each lane holds, and a plot.

import { byId, draw, make, say, termClass, whole } from "./dom.js";
import { lastAt, nameOf } from "./trace.js";

/**
 * @typedef {{ about: string[], right: boolean, run: string | null }} Lesson
 * @typedef {{ names: string[], curves: number[][], x: string, y: string }} Plot
 * @typedef {{ values: { t: number, text: string }[], states: { t: number, role: string, commit: number }[], downs: unknown[] }} Life
 * @typedef {{ nodes: number[], lives: Map<number, Life>, messages: { got: boolean }[], cuts: unknown[], lesson: Lesson, plot: Plot | null }} LessonTrace
 */

/** One log entry or a run of them, such as `2@1(pay)` or `2..51@3`. The groups are the last index and the term. */
const LOG_ENTRIES = /^(?:\d+\.\.)?(\d+)@(\d+)/;
/** The plot's size, and the room around its curves. */
const PLOT = { width: 720, height: 230, left: 52, right: 90, top: 12, bottom: 40 };

/**
 * Shows the switch between a lesson's two runs. The first of `runs` is open.
 * @param {LessonTrace[]} runs
 * @param {(trace: LessonTrace) => void} open
 */
export function offerRuns(runs, open) {
  const buttons = runs.map((trace) => make("button", { type: "button", text: trace.lesson?.run, "aria-pressed": String(trace === runs[0]) }));
  buttons.forEach((button, i) => button.addEventListener("click", () => {
    for (const other of buttons) other.setAttribute("aria-pressed", String(other === button));
    open(runs[i]);
  }));
  byId("runs")?.replaceChildren(...(runs.length > 1 ? [...buttons].sort((a, b) => a.textContent.length - b.textContent.length) : []));
}

/** @param {LessonTrace} trace */
export function introduceLesson(trace) {
  const { lesson, plot } = trace;
  byId("verdict")?.setAttribute("class", `pill ${lesson.right ? "good" : "bad"}`);
  say(byId("verdict"), lesson.right ? "right outcome" : "wrong outcome");
  say(byId("summary"), "");
  byId("about")?.replaceChildren(...lesson.about.map((text) => make("p", { text })));
  byId("logs")?.replaceChildren(...(plot ? [make("h3", { text: plot.y }), drawPlot(plot)] : []));
  showLegend(trace);
}

/**
 * Explains the symbols that this run's picture has.
 * @param {LessonTrace} trace
 */
function showLegend({ lesson, lives, messages, cuts }) {
  const item = (/** @type {string} */ symbol, /** @type {string} */ meaning) => make("span", {}, make("i", { class: `symbol ${symbol}` }), meaning);
  const all = [...lives.values()];
  const symbols = [];
  const hasRole = (/** @type {string} */ role) => all.some((life) => life.states.some((state) => state.role === role));
  if (hasRole("Leader")) symbols.push(item("thick", "leader"));
  if (hasRole("Candidate") || hasRole("PreCandidate")) symbols.push(item("dashed", "asks for votes"));
  if (hasRole("Follower")) symbols.push(item("thin", "follower, in its term's colour"));
  if (messages.some((message) => !message.got) || all.some((life) => life.downs.length > 0)) symbols.push(item("cross", "lost message, or crash"));
  if (cuts.length > 0) symbols.push(item("wall", "partition"));
  if (lesson.run) symbols.push(make("span", { text: lesson.right ? "* the rule acts" : "! the rule is defeated" }));
  byId("symbols")?.replaceChildren(...symbols);
  const hasLogs = all.some((life) => life.values.some(({ text }) => text.includes("@")));
  byId("entry-legend")?.replaceChildren(...(hasLogs ? [make("span", { class: "entry term1", text: "committed" }), make("span", { class: "entry term1 open", text: "not committed" })] : []));
}

/**
 * Fills the table with what each server and client holds at a time.
 * @param {LessonTrace} trace
 * @param {number} now
 */
export function showValues(trace, now) {
  const rows = [];
  for (const [node, { values, states }] of trace.lives) {
    if (values.length === 0) continue;
    const words = (lastAt(values, now)?.text ?? "–").split(/( +)/);
    const cell = make("td", { class: "mono value" }, ...words.map((/** @type {string} */ word) => markEntries(word, lastAt(states, now)?.commit ?? 0)));
    rows.push(make("tr", {}, make("th", { scope: "row", text: nameOf(trace, node) }), cell));
  }
  byId("servers")?.replaceChildren(make("tbody", {}, ...rows));
}

/**
 * Gives log entries the colour of their term. Any other word stays as it is.
 * @param {string} word
 * @param {number} commit
 * @returns {Node | string}
 */
function markEntries(word, commit) {
  const [, index, term] = LOG_ENTRIES.exec(word) ?? [];
  if (index === undefined) return word;
  return make("span", { class: `entry ${termClass(Number(term))}${Number(index) > commit ? " open" : ""}`, text: word });
}

/**
 * Draws curves over 0 to 100 %, on a logarithmic scale.
 * @param {Plot} plot
 */
function drawPlot({ names, curves, x: xTitle, y: yTitle }) {
  const { width, height, left, right, top, bottom } = PLOT;
  const [low, high] = [Math.floor(Math.log10(Math.min(...curves.flat()))), Math.ceil(Math.log10(Math.max(...curves.flat())))];
  const x = (/** @type {number} */ share) => left + share * (width - left - right);
  const y = (/** @type {number} */ value) => top + ((high - Math.log10(value)) / (high - low)) * (height - top - bottom);
  const svg = draw("svg", { class: "lesson-plot", viewBox: `0 0 ${width} ${height}`, role: "img", "aria-label": `${yTitle}, by the ${xTitle}` });
  for (let value = 10 ** low; value <= 10 ** high; value *= 10) {
    svg.append(draw("line", { x1: x(0), x2: x(1), y1: y(value), y2: y(value) }), draw("text", { x: left - 8, y: y(value) + 4, "text-anchor": "end", text: whole(value) }));
  }
  for (let percent = 0; percent <= 100; percent += 20) svg.append(draw("text", { x: x(percent / 100), y: height - bottom + 17, "text-anchor": "middle", text: `${percent} %` }));
  svg.append(draw("text", { x: x(0.5), y: height - 4, "text-anchor": "middle", text: xTitle }));
  curves.forEach((curve, i) => {
    const points = curve.map((value, at) => `${x(at / (curve.length - 1))},${y(value)}`).join(" ");
    svg.append(draw("polyline", { class: `curve${i}`, points }), draw("text", { class: `curve${i}`, x: x(1) + 8, y: top + 12 + (curves.length - 1 - i) * 15, text: names[i] }));
  });
  return svg;
}
