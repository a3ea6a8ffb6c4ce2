// Helpers for the DOM and for formatting. Client data is always inserted as text, never as HTML.

const SVG_SPACE = "http://www.w3.org/2000/svg";

/** An element with these attributes and children; `text` is its text, functions are listeners. */
export function make(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/** Like `make`, for an SVG element. */
export function draw(tag, attributes = {}, ...children) {
  return fill(document.createElementNS(SVG_SPACE, tag), attributes, children);
}

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === undefined || value === null || value === false) continue;
    if (name === "text") element.textContent = value;
    else if (typeof value === "function") element.addEventListener(name, value);
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  element.append(...children.filter((child) => child !== null && child !== undefined));
  return element;
}

/** The element with this id, which must exist. */
export function byId(id) {
  return document.getElementById(id);
}

/** Sets the text only if it differs, which preserves the user's selection. */
export function say(element, text) {
  if (element.textContent !== text) element.textContent = text;
}

/** Formats 1234567 as `1 234 567`, with thin spaces. */
export function whole(number) {
  return String(Math.round(number)).replace(/\B(?=(\d{3})+$)/g, "\u2009");
}

/** Formats a number with three digits and a unit: `12.3 k`. */
export function brief(number) {
  if (number < 1000) return number < 10 && number % 1 ? number.toFixed(1) : String(Math.round(number));
  const power = Math.min(3, Math.floor(Math.log10(number) / 3));
  const scaled = number / 1000 ** power;
  return `${scaled < 10 ? scaled.toFixed(1) : Math.round(scaled)}\u2009${["", "k", "M", "G"][power]}`;
}

/** Formats bytes: `12 MiB`. */
export function bytes(number) {
  let unit = 0;
  while (number >= 1024 && unit < 4) [number, unit] = [number / 1024, unit + 1];
  return `${number < 10 && unit ? number.toFixed(1) : Math.round(number)}\u2009${["B", "KiB", "MiB", "GiB", "TiB"][unit]}`;
}

/** Formats microseconds: `0.4 ms`. */
export function micros(us) {
  if (us < 1000) return `${us < 10 && us % 1 ? us.toFixed(1) : Math.round(us)}\u2009µs`;
  if (us < 1e6) return `${us < 1e4 ? (us / 1e3).toFixed(1) : Math.round(us / 1e3)}\u2009ms`;
  return `${(us / 1e6).toFixed(1)}\u2009s`;
}

/** Formats milliseconds: `3 min`. */
export function span(ms) {
  if (ms < 1000) return `${Math.round(ms)}\u2009ms`;
  const steps = [[60, "s"], [60, "min"], [48, "h"], [Infinity, "days"]];
  let value = ms / 1000;
  for (const [most, unit] of steps) {
    if (value < most) return `${Math.floor(value)}\u2009${unit}`;
    value /= unit === "h" ? 24 : most;
  }
  return "";
}

/** Formats a time in the browser's time zone: `12:03:11`. */
export function clock(unixMs) {
  return new Date(unixMs).toLocaleTimeString([], { hour12: false });
}

/** Formats a date and a time in the browser's time zone: `2026-03-01 12:03:11`. */
export function date(unixMs) {
  return new Date(unixMs).toLocaleString("sv");
}

/** Fills a table. Each column is a title, a cell function and an alignment. `empty` is shown if there are no rows. */
export function fillTable(table, columns, rows, empty) {
  const head = make("tr", {}, ...columns.map(([title, , side]) => make("th", { text: title, class: side, scope: "col" })));
  const line = (row) => make("tr", {}, ...columns.map(([title, value, side]) => make("td", { class: side, "data-label": title }, value(row))));
  const none = make("tr", {}, make("td", { class: "empty", colspan: columns.length, text: empty }));
  table.replaceChildren(make("thead", {}, head), make("tbody", {}, ...(rows.length ? rows.map(line) : [none])));
}

/** The CSS class for a term's colour. Terms cycle through eight colours. */
export function termClass(term) {
  return `term${((term % 8) + 8) % 8}`;
}
