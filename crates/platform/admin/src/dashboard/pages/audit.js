// The Audit page: the audit logs of all nodes, the newest entry first.

import { loader, requireUsers } from "./actions.js";
import { byId, date, fillTable, make, say } from "./dom.js";
import { describe, hasSucceeded } from "./operations.js";
import { ask } from "./requests.js";

/** @typedef {[number, import("./operations.js").Line]} Entry A node, and a line of its log. */

const NEWEST = Number.MAX_SAFE_INTEGER;
const search = /** @type {HTMLInputElement} */ (byId("audit-search"));
/** The time of the newest entry on each page so far. */
let starts = [NEWEST];
let nextStart = NEWEST;

/** @type {import("./actions.js").Columns<Entry>} */
const COLUMNS = [
  ["Time", ([, line]) => date(line.unix_ms)],
  ["User", ([, { user }]) => make("b", { text: user })],
  ["Action", ([, line]) => {
    const operation = hasSucceeded(line) ? describe(line.action) : undefined;
    return make("div", {}, operation && make("div", { text: operation.text }), make("div", { class: "mono soft", text: line.action }));
  }, "wide"],
  ["Outcome", ([, line]) => make("span", { class: `pill ${hasSucceeded(line) ? "good" : "warn"}`, text: line.outcome })],
  ["From", ([, { from }]) => from ?? "–"],
  ["Node", ([node]) => `n${node}`],
];

/** @param {{ entries: Entry[], has_more: boolean, unanswered: number[] }} page */
function show({ entries, has_more: hasMore, unanswered }) {
  // A page may end within a millisecond, so the next page shows all entries of that one.
  const oldest = entries.at(-1)?.[1].unix_ms ?? 0;
  const complete = entries.filter(([, line]) => !hasMore || line.unix_ms > oldest);
  nextStart = complete.length ? oldest : oldest - 1;
  fillTable(byId("audit"), COLUMNS, complete.length ? complete : entries, "No entry matches.");
  say(byId("audit-note"), unanswered.length ? `The entries of these nodes are missing, because they did not answer: ${unanswered.map((id) => `n${id}`).join(", ")}.` : "");
  byId("audit-older")?.toggleAttribute("disabled", !hasMore);
  byId("audit-newer")?.toggleAttribute("disabled", starts.length === 1);
}

const load = loader("audit", "admin",
  () => requireUsers("an audit log").then(() => ask("GET", `/dashboard/audit/${starts.at(-1)}?${encodeURIComponent(search.value)}`)), show);

/** @param {number[]} pages */
function turn(pages) {
  starts = pages;
  load();
}

export function openPage() {
  turn([NEWEST]);
}

search.addEventListener("change", openPage);
byId("audit-older")?.addEventListener("click", () => turn([...new Set([...starts, nextStart])]));
byId("audit-newer")?.addEventListener("click", () => turn(starts.slice(0, Math.max(1, starts.length - 1))));
