// Searches the access logs of all nodes, as `quorate audit` does.

import { loader } from "./actions.js";
import { byId, date, fillTable, make, say, whole } from "./dom.js";
import { ask, path } from "./requests.js";

/**
 * @typedef {{ unix_ms: number, service: string, user?: string, subject?: string, from?: string, action: string, path?: string, outcome: string,
 *   detail?: string, count?: number }} Access
 * @typedef {{ start: number, end: number | null }} Span
 * @typedef {{ lines: Access[], rest: Span | null, kept: [number, number], oldest_ms: number | null, dropped: number, is_off: boolean }} Found
 * @typedef {Record<string, Found | null>} ByNode
 */

const LINES_MOST = 100;
/** @type {Span} */
const NOTHING = { start: 0, end: 0 };
const form = /** @type {HTMLFormElement} */ (byId("accesses-form"));

/** A node answers before it has searched a long log, and says what is left. */
async function search() {
  const values = new FormData(form);
  const filter = { user: String(values.get("user")).trim(), path: values.get("path"), failed: values.has("failed"), limit: LINES_MOST };
  say(byId("accesses-note"), "Searching…");
  byId("accesses")?.replaceChildren();
  /** @type {ByNode} */
  const all = {};
  /** @type {Record<string, Span>} */
  const spans = {};
  for (let isDone = false; !isDone;) {
    /** @type {ByNode} */
    const answers = await ask("GET", path`/audit?search=${JSON.stringify({ filter, spans })}`);
    for (const [node, found] of Object.entries(answers).filter(([id]) => spans[id] !== NOTHING)) {
      const lines = [...all[node]?.lines ?? [], ...found?.lines ?? []];
      all[node] = found && { ...found, lines };
      spans[node] = found?.rest && lines.length < LINES_MOST ? found.rest : NOTHING;
    }
    isDone = Object.keys(answers).every((node) => spans[node] === NOTHING);
  }
  return all;
}

/** Spells out the characters that would hide or reorder a name. @param {string} [text] */
function printable(text = "") {
  return text.replace(/\p{C}/gu, (letter) => `\\u{${letter.codePointAt(0)?.toString(16)}}`);
}

/** @type {import("./actions.js").Columns<Access & { node: string }>} */
const COLUMNS = [
  ["Time", (line) => date(line.unix_ms)],
  ["User", ({ user, subject }) => make("span", {}, make("b", { text: printable(user) || "–" }), subject ? ` by ${printable(subject)}` : "")],
  ["Service", ({ service }) => service],
  ["Request", (line) => make("div", {}, make("div", { class: "mono", text: printable(`${line.action} ${line.path ?? ""}`) }), make("div", { class: "soft", text: printable(line.detail) })), "wide"],
  ["Outcome", ({ outcome, count = 1 }) => make("span", { class: `pill ${outcome === "ok" ? "good" : "warn"}`, text: outcome.replace("_", " ") + (count > 1 ? `, ${whole(count)} times` : "") })],
  ["From", ({ from }) => from ?? "–"],
  ["Node", ({ node }) => `n${node}`],
];

/** Says what a node's part of the result lacks. @param {[string, Found | null]} answer */
function gapsOf([node, found]) {
  if (!found) return [`The lines of n${node} are missing, because it did not answer.`];
  return [
    found.is_off && `n${node} writes no access log.`,
    found.kept[0] > 0 && found.oldest_ms && `n${node} has deleted the lines before ${date(found.oldest_ms)}.`,
    found.dropped > 0 && `n${node} has dropped ${whole(found.dropped)} lines since it started.`,
  ].filter(Boolean);
}

const load = loader("accesses", "admin", search, (all) => {
  const lines = Object.entries(all).flatMap(([node, found]) => (found?.lines ?? []).map((line) => ({ ...line, node })));
  fillTable(byId("accesses"), COLUMNS, lines.sort((a, b) => b.unix_ms - a.unix_ms).slice(0, LINES_MOST), "No line matches.");
  const cut = lines.length >= LINES_MOST ? [`These are the newest ${LINES_MOST} lines; “quorate audit” prints more.`] : [];
  say(byId("accesses-note"), [...cut, ...Object.entries(all).flatMap(gapsOf)].join(" "));
});

form.addEventListener("submit", (event) => {
  event.preventDefault();
  load();
});
