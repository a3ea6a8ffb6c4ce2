// The Audit page: the audit logs of all nodes, the newest entry first.

import "./accesses.js";
import { loader, requireUsers } from "./actions.js";
import { byId, date, fillTable, make, say } from "./dom.js";
import { describe, hasSucceeded, requestsCalled } from "./operations.js";
import { ask } from "./requests.js";

/** @typedef {[number, import("./operations.js").Line]} Entry A node, and a line of its log. */

/** @typedef {{ entries: Entry[], has_more: boolean, unanswered: number[] }} Page */

/** With more texts to search for, it is cheaper to read all entries. */
const SEARCHES_MOST = 6;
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

/** The nodes store requests, and not the sentences that the page makes of them. So it asks for every request that may be shown with the text. */
async function fetchPage() {
  await requireUsers("an audit log");
  const lastWord = search.value.split(" ").at(-1) || search.value;
  const texts = [...new Set([lastWord, encodeURIComponent(lastWord), ...requestsCalled(search.value)])];
  /** @type {Page[]} */
  const pages = await Promise.all((texts.length > SEARCHES_MOST ? [""] : texts).map((text) => ask("GET", `/dashboard/audit/${starts.at(-1)}?${encodeURIComponent(text)}`)));
  const completeFrom = Math.max(0, ...pages.map((page) => (page.has_more && page.entries.at(-1)?.[1].unix_ms) || 0));
  const distinct = new Map(pages.flatMap((page) => page.entries).map((entry) => [JSON.stringify(entry), entry]));
  return {
    entries: [...distinct.values()].filter(([, line]) => line.unix_ms >= completeFrom).sort(([, a], [, b]) => b.unix_ms - a.unix_ms),
    has_more: pages.some((page) => page.has_more),
    unanswered: [...new Set(pages.flatMap((page) => page.unanswered))],
  };
}

/** @param {Entry} entry */
function matches([, line]) {
  const sentence = hasSucceeded(line) ? describe(line.action)?.text : "";
  return [line.user, line.action, sentence].some((text) => text?.includes(search.value));
}

/** @param {Page} page */
function show({ entries, has_more: hasMore, unanswered }) {
  // A page may end within a millisecond, so the next page shows all entries of that one.
  const oldest = entries.at(-1)?.[1].unix_ms ?? 0;
  const complete = entries.filter(([, line]) => !hasMore || line.unix_ms > oldest);
  nextStart = complete.length ? oldest : oldest - 1;
  fillTable(byId("audit"), COLUMNS, (complete.length ? complete : entries).filter(matches), hasMore ? "None of the newer entries matches." : "No entry matches.");
  say(byId("audit-note"), unanswered.length ? `The entries of these nodes are missing, because they did not answer: ${unanswered.map((id) => `n${id}`).join(", ")}.` : "");
  byId("audit-older")?.toggleAttribute("disabled", !hasMore);
  byId("audit-newer")?.toggleAttribute("disabled", starts.length === 1);
}

const load = loader("audit", "admin", fetchPage, show);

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
