// What the player adds for a lesson: its rule and verdict, what each lane holds, and a plot.

import { byId, draw, make, say, whole } from "./dom.js";
import { lastAt, nameOf } from "./trace.js";

/**
 * @typedef {{ about: string[], right: boolean, verdict: string }} Lesson
 * @typedef {{ names: string[], curves: number[][], x: string, y: string }} Plot
 * @typedef {{ nodes: number[], lives: Map<number, { values: { t: number, text: string }[] }>, lesson: Lesson, plot: Plot | null }} LessonTrace
 */

/** The plot's size, and the room around its curves. */
const PLOT = { width: 720, height: 300, left: 52, right: 90, top: 12, bottom: 40 };

/** @param {LessonTrace} trace */
export function introduceLesson({ lesson, plot }) {
  byId("verdict")?.setAttribute("class", `pill ${lesson.right ? "good" : "bad"}`);
  say(byId("verdict"), lesson.right ? "right outcome" : "wrong outcome");
  say(byId("summary"), "");
  const verdict = make("p", { class: `outcome ${lesson.right ? "right" : "violation"}`, text: `${lesson.right ? "Result" : "Wrong"}: ${lesson.verdict}` });
  byId("about")?.replaceChildren(...lesson.about.map((text) => make("p", { text })), verdict, ...(plot ? [make("h3", { text: plot.y }), drawPlot(plot)] : []));
}

/**
 * Fills the table with what each server and client holds at a time.
 * @param {LessonTrace} trace
 * @param {number} now
 */
export function showValues(trace, now) {
  const rows = trace.nodes.flatMap((node) => {
    const values = trace.lives.get(node)?.values ?? [];
    const cell = make("td", { class: "mono value", text: lastAt(values, now)?.text ?? "–" });
    return values.length ? [make("tr", {}, make("th", { scope: "row", text: nameOf(trace, node) }), cell)] : [];
  });
  byId("servers")?.replaceChildren(make("tbody", {}, ...rows));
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
