// Displays time series as small plots with one line per member, and as tiles with the latest value.

import { brief, byId, bytes, clock, draw, make, micros } from "./dom.js";
import { FIGURES } from "./figures.js";

const [HEIGHT, LEFT, BOTTOM, TOP, RIGHT] = [170, 72, 20, 8, 8];
const MINUTE_MS = 60_000;
const HOUR_MS = 60 * MINUTE_MS;
/** The distances between the marks of the time axis, each with its unit. */
const MARKS = [[15_000, 1000, "s"], [MINUTE_MS, MINUTE_MS, "min"], [15 * MINUTE_MS, MINUTE_MS, "min"], [2 * HOUR_MS, HOUR_MS, "h"], [6 * HOUR_MS, HOUR_MS, "h"]];
const UNITS = { "µs": micros, B: bytes, "B/s": (v) => `${bytes(v)}/s`, "/s": (v) => `${brief(v)}/s`, "%": (v) => `${brief(v)}\u2009%`, "": brief };
/** The cursor's position, as a fraction of the width. */
let pointed = null;

const TILES = [
  { key: "requests", title: "requests to voters", join: sum },
  { key: "p99", title: "ZooKeeper, etcd p99", join: most },
  { key: "writes", title: "entries committed", join: most },
  { key: "fsync99", title: "fdatasync p99", join: most },
  { key: "clients", title: "clients", join: sum },
  { key: "memory", title: "memory", join: sum },
];

function sum(values) {
  return values.reduce((a, b) => a + b, 0);
}

function most(values) {
  return Math.max(...values);
}

/** Shows the latest values, each with a sparkline. */
export function showTiles(place, history, cluster) {
  const nodes = cluster.nodes.map((node) => node.id);
  place.replaceChildren(...TILES.map(({ key, title, join }) => {
    const values = history.together(key, nodes, join).slice(-60);
    const { unit } = FIGURES.find((figure) => figure.key === key);
    const value = values.at(-1) ?? null;
    return make("div", { class: "tile" },
      make("div", { class: "soft", text: title }),
      make("div", { class: "value", text: value === null ? "–" : UNITS[unit](value) }), sparkline(values));
  }));
}

function sparkline(values) {
  const top = Math.max(1e-9, ...values.map((value) => value ?? 0)) * 1.1;
  const x = (i) => 100 - (values.length - 1 - i) * (100 / 59);
  const points = values.map((value, i) => `${x(i).toFixed(1)} ${(30 - 28 * ((value ?? 0) / top)).toFixed(1)}`);
  const svg = draw("svg", { viewBox: "0 0 100 31", preserveAspectRatio: "none", "aria-hidden": "true" }, draw("path", { class: "floor", d: "M0 30.5 H100" }));
  if (points.length > 1) svg.append(draw("path", { class: "area", d: `M${x(0)} 31 L${points.join(" L")} L100 31 Z` }), draw("path", { d: `M${points.join(" L")}` }));
  return svg;
}

/** Shows one plot per figure, for the last `spanMost` milliseconds. If it `shrinks`, it begins with the oldest point. */
export function showPlots(place, linesOf, spanMost, shrinks) {
  const now = Date.now();
  const width = place.querySelector("svg")?.clientWidth;
  for (const figure of FIGURES) {
    const card = byId(`plot-${figure.key}`) ?? newCard(place, figure);
    const lines = linesOf(figure.key).map((line) => ({ ...line, points: line.points.filter((point) => point.at > now - spanMost) }));
    const oldest = Math.min(now, ...lines.map((line) => line.points.find((point) => point.value !== null)?.at ?? now));
    fillCard(card, figure, lines, { now, width, span: shrinks ? Math.max(MINUTE_MS, now - oldest) : spanMost });
  }
}

function newCard(place, figure) {
  const svg = draw("svg", { class: "plot", role: "img", tabindex: 0 });
  const card = make("figure", { class: "card", id: `plot-${figure.key}` },
    make("figcaption", {}, make("h2", { text: figure.title }), make("span", { class: "now" })), svg);
  const point = (share) => { pointed = share === null ? null : Math.min(1, Math.max(0, share)); card.dispatchEvent(new Event("pointed")); };
  svg.addEventListener("pointermove", (event) => point(shareAt(svg, event.clientX)));
  svg.addEventListener("pointerleave", () => point(null));
  svg.addEventListener("blur", () => point(null));
  svg.addEventListener("keydown", (event) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
    if (!step) return;
    event.preventDefault();
    point((pointed ?? 1) + step / 60);
  });
  if (figure.heading) place.append(make("h2", { class: "heading", text: figure.heading }));
  place.append(card);
  return card;
}

function shareAt(svg, clientX) {
  const box = svg.getBoundingClientRect();
  return (clientX - box.left - LEFT) / (box.width - LEFT - RIGHT);
}

function fillCard(card, figure, lines, time) {
  const redraw = () => {
    const at = pointed === null ? time.now : time.now - (1 - pointed) * time.span;
    const values = lines.map((line, i) => ({ ...line, hue: line.hue ?? `hue${i % 5}`, value: valueAt(line, at) }));
    card.querySelector(".now").replaceChildren(...values.map((line) => key(line, figure)));
    drawPlot(card.querySelector("svg"), figure, values, time, at);
  };
  if (card.redraw) card.removeEventListener("pointed", card.redraw);
  card.redraw = redraw;
  card.addEventListener("pointed", redraw);
  redraw();
}

function valueAt({ points, gap }, at) {
  const point = points.findLast((point) => point.at <= at) ?? points[0];
  return point && at - point.at < 2 * gap ? point.value : null;
}

function key(line, figure) {
  return make("span", { class: `key ${line.hue}`, text: `${line.name} ${told(line.value, figure)}` });
}

function told(value, figure) {
  return value === null || value === undefined ? "–" : UNITS[figure.unit](value);
}

/** Rounds up to an axis limit. Bytes use powers of 1024. */
function ceiling(top, unit = "") {
  if (top <= 2) return 2;
  if (unit.startsWith("B") && top >= 1024) {
    const power = 1024 ** Math.floor(Math.log2(top) / 10);
    return ceiling(top / power) * power;
  }
  const power = 10 ** Math.floor(Math.log10(top));
  return [1, 2, 4, 6, 8, 10].map((step) => step * power).find((step) => step >= top);
}

function drawPlot(svg, figure, lines, { now, span, width: known }, at) {
  const width = known || svg.clientWidth || 400;
  const top = ceiling(Math.max(0, ...lines.flatMap((line) => line.points.map((point) => point.value ?? 0))), figure.unit);
  const x = (time) => LEFT + (1 - (now - time) / span) * (width - LEFT - RIGHT);
  const y = (value) => HEIGHT - BOTTOM - (value / top) * (HEIGHT - BOTTOM - TOP);
  svg.setAttribute("viewBox", `0 0 ${width} ${HEIGHT}`);
  svg.replaceChildren(...grid(figure, top, y, width), ...(pointed === null ? times(x, now, span) : []), ...lines.map((line) => curve(line, x, y)));
  if (pointed !== null) {
    svg.append(draw("line", { class: "cross", x1: x(at), x2: x(at), y1: TOP, y2: HEIGHT - BOTTOM }),
      draw("text", { x: x(at), y: HEIGHT - 5, "text-anchor": "middle", text: clock(at) }),
      ...lines.filter((line) => line.value !== null).map((line) => draw("circle", { class: `dot ${line.hue}`, cx: x(at), cy: y(line.value), r: 4 })));
  }
  const words = lines.map((line) => `${line.name} ${told(line.value, figure)}`).join(", ");
  svg.setAttribute("aria-label", `${figure.title}${pointed === null ? "" : ` at ${clock(at)}`}: ${words}. Left and right arrows move through time.`);
}

function grid(figure, top, y, width) {
  return [0, 0.5, 1].flatMap((share) => [
    draw("line", { class: "grid", x1: LEFT, x2: width - RIGHT, y1: y(top * share), y2: y(top * share) }),
    draw("text", { x: LEFT - 7, y: y(top * share) + 4, "text-anchor": "end", text: UNITS[figure.unit](top * share) })]);
}

function times(x, now, span) {
  const [step, unitMs, unit] = MARKS.find(([distance]) => span <= 5 * distance) ?? MARKS.at(-1);
  const marks = Array.from({ length: Math.floor((span - 1) / step) + 1 }, (_, i) => i * step);
  const word = (ago) => (ago === 0 ? "now" : `−${ago / unitMs} ${unit}`);
  return marks.map((ago) => draw("text", { x: x(now - ago), y: HEIGHT - 5, "text-anchor": ago ? "middle" : "end", text: word(ago) }));
}

/** A line that is broken where nothing was measured. */
function curve(line, x, y) {
  let path = "";
  let before = null;
  for (const { at, value } of line.points) {
    const place = `${x(at).toFixed(1)} ${y(value ?? 0).toFixed(1)}`;
    // A single point is drawn as a zero-length line, which its round caps make visible.
    if (value !== null) path += before !== null && at - before < line.gap ? `L${place}` : `M${place}h0`;
    before = value === null ? null : at;
  }
  return draw("path", { class: `curve ${line.hue}`, d: path });
}
