// The dashboard's entry point: reads the event stream, and shows the page named in the URL.

import { checkLogin, showAccount } from "./account.js";
import { byId, clock, make, say } from "./dom.js";
import { Events } from "./events.js";
import { History } from "./figures.js";
import { tolerance, troubles } from "./health.js";
import { patched } from "./news.js";
import { showOverview } from "./overview.js";
import { showTiles } from "./plots.js";
import { showRaft } from "./raft.js";
import { ACTED, account, ask, hasGrant } from "./requests.js";
import { loadServices, showServices, summarizeAll } from "./services.js";
import { showWorkers } from "./workers.js";
import { openClients, closeClients } from "./clients.js";

/** The links to the pages, by name. A link's `script` or `module` exports `openPage` or `updatePage`; only services' scripts load at once. */
const LINKS = new Map([...document.querySelectorAll("nav.pages a[href^='#']")].map((link) => [link.hash.slice(1), link]));
/** The node sends an update every second. After this much silence it counts as down. */
const SILENCE_MS = 4000;
const RETRY_MS = 1000;
/** A page that is hidden for this long closes its stream. That frees a browser connection and saves the node work. */
const HIDDEN_MS = 5 * 60_000;
const AUDIT_EVERY_MS = 15_000;
const PAGES_OF_FINDINGS = { backup_old: "backups", backup_failing: "backups", node_down: "nodes", voters_missing: "nodes", few_voters: "nodes", not_started: "nodes" };

const loading = loadServices([...LINKS.values()]);
/** The services' modules, once they have loaded. */
let services = [];
const history = new History();
const events = new Events();
let latest = null;
/** Converts the node's time to the browser's. */
let offset = 0;
let heardAt = performance.now();
/** When the stream was last opened. */
let askedAt = 0;
let source = null;
let hidden = null;
let auditDueAt = 0;
let firstPage = "cluster";

function connect() {
  askedAt = performance.now();
  source?.close();
  source = new EventSource("/dashboard/stream");
  source.addEventListener("message", (event) => loading.then((loaded) => {
    services = loaded;
    take(JSON.parse(event.data));
  }));
  source.addEventListener("error", lost);
}

/** Reconnects even after a response that makes the browser give up. */
function lost() {
  if (source.readyState === EventSource.CLOSED) {
    checkLogin();
    setTimeout(connect, RETRY_MS);
  }
  setTimeout(watch, 0);
}

/** Closes the stream of a hidden page, and reopens it when the page becomes visible. */
function seenOrNot() {
  clearTimeout(hidden);
  if (document.hidden) hidden = setTimeout(() => source.close(), HIDDEN_MS);
  else if (source.readyState === EventSource.CLOSED) connect();
}

/** Applies an update: the full state after connecting or lagging, otherwise a patch. */
function take({ at, whole, step, points }) {
  heardAt = performance.now();
  if (whole) offset = Date.now() - at;
  latest = whole ?? patched(latest, step);
  history.add(points, offset);
  events.update(latest.nodes, troubles(latest).filter(({ kind }) => kind !== "advice"), Date.now());
  byId("trouble").hidden = true;
  render();
}

/** Shows a warning if the node that serves this page is silent. */
function watch() {
  const now = performance.now();
  const silent = now - heardAt;
  const gone = source?.readyState !== EventSource.OPEN && silent > 1200;
  if (silent < SILENCE_MS && !gone) return;
  tellUnknown("wait", "no connection");
  if (byId("trouble").hidden) tellSilence(Date.now() - silent);
  // A dropped connection looks open forever, since the page never sends on it. `lost` handles
  // closed connections.
  if (silent >= SILENCE_MS && now - askedAt >= SILENCE_MS && source.readyState !== EventSource.CLOSED) connect();
}

/** Shows the banner with links to the other nodes. It is built once, for keyboard focus and screen readers. */
function tellSilence(since) {
  const trouble = byId("trouble");
  const here = latest ? `n${latest.by}` : "The node";
  const others = Object.entries(latest?.members ?? {}).filter(([id, { admin }]) => admin && Number(id) !== latest.by);
  const links = others.flatMap(([id, { admin }]) => [" ", make("a", { href: `${location.protocol}//${admin}/`, text: `n${id}` })]);
  trouble.replaceChildren(
    `${here} does not answer; retrying.${latest ? ` This page shows the state at ${clock(since)}.` : ""}`,
    ...(links.length ? [" Open it on", ...links] : []),
  );
  trouble.hidden = false;
}

function pill(kind, text) {
  const health = byId("health");
  health.className = `pill ${kind}`;
  say(health, text);
}

/** Takes back all that the page has said about the cluster's health. */
function tellUnknown(kind, word) {
  pill(kind, word);
  byId("health").title = "";
  Object.assign(byId("headline"), { className: "warn" }).dataset.finding = "";
  say(byId("headline"), "The cluster's health is not known.");
  say(byId("since"), "");
  byId("remedy").replaceChildren();
  byId("troubles").hidden = true;
  document.title = `${word} – Quorate`;
}

/** A link to the page that can deal with a finding, if there is one. */
function linkFor(finding) {
  const page = PAGES_OF_FINDINGS[finding];
  return page ? [" ", make("a", { href: `#${page}`, text: `Open ${LINKS.get(page).text}` })] : [];
}

/** Shows the problems, the worst as the headline. */
function tellHealth(cluster) {
  if (!cluster.health) return tellUnknown("warn", "unknown");
  const found = troubles(cluster);
  const worst = found.find(({ kind }) => kind !== "advice");
  const others = found.filter((it) => it !== worst);
  const nodes = cluster.nodes.length + Object.keys(cluster.workers ?? {}).length;
  pill(worst?.kind ?? "good", worst?.word ?? "healthy");
  byId("health").title = found.map(({ text }) => text).join("\n");
  const headline = byId("headline");
  headline.className = worst?.kind ?? "";
  if (headline.dataset.finding !== worst?.name) byId("remedy").replaceChildren(...linkFor(worst?.name));
  headline.dataset.finding = worst?.name ?? "";
  say(headline, worst?.text ?? "Nothing needs attention.");
  say(byId("since"), `${worst?.next ?? (nodes === 1 ? "The only node serves." : `All ${nodes} nodes serve.`)} ${tolerance(cluster)}`);
  const list = byId("troubles");
  list.hidden = !others.length;
  const lines = others.map(({ kind, text, next }) => `${kind} ${text} ${next}`).join("\n");
  // Update only on change, or screen readers would announce it every second.
  if (list.dataset.lines !== lines) list.replaceChildren(...others.map(({ name, kind, text, next }) => make("li", { class: kind, "data-finding": name }, make("b", { text }), ` ${next}`, ...linkFor(name))));
  list.dataset.lines = lines;
  document.title = `${worst?.word ?? "healthy"} – Quorate`;
}

/** Adds what operators did to the events, for a user who may read the audit log. */
async function fetchAudit() {
  auditDueAt = Date.now() + AUDIT_EVERY_MS;
  const user = await account();
  if (!user.has_users || !hasGrant(user, "admin")) return;
  const page = await ask("GET", `/dashboard/audit/${Number.MAX_SAFE_INTEGER}`).catch(() => null);
  if (!page) return;
  events.setAudit(page.entries.map(([, line]) => line));
  render();
}

/** Loads a page's module, if it has one. */
async function moduleOf(page) {
  const { script, module = script } = LINKS.get(page).dataset;
  return module ? import(module) : {};
}

function render() {
  if (!latest) return;
  if (byId("trouble").hidden) tellHealth(latest);
  if (current() === "cluster") {
    showServices(byId("services"), summarizeAll(services, latest));
    showTiles(byId("tiles"), history, latest);
    showOverview(latest, history, events.recent);
    showWorkers(latest);
    if (Date.now() >= auditDueAt) fetchAudit();
  } else if (current() === "raft") {
    showRaft(latest, history);
  }
  moduleOf(current()).then((module) => module.updatePage?.(latest, history));
}

function current() {
  const name = location.hash.slice(1).split("/")[0];
  return LINKS.has(name) && !LINKS.get(name).hidden ? name : firstPage;
}

function turnPage() {
  const page = current();
  for (const [name, link] of LINKS) {
    byId(`page-${name}`).hidden = name !== page;
    if (name === page) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  closeClients();
  moduleOf(page).then((module) => module.openPage?.());
  if (page === "clients") openClients();
  render();
}

function followCluster() {
  addEventListener("resize", render);
  addEventListener(ACTED, () => (auditDueAt = 0));
  document.addEventListener("visibilitychange", seenOrNot);
  // A page in the browser's history would otherwise keep one of the six connections to the node.
  addEventListener("pagehide", () => source.close());
  addEventListener("pageshow", ({ persisted }) => persisted && connect());
  setInterval(watch, 1000);
  connect();
}

/** A user without the grant `status` sees nothing of the cluster, only what the other grants open. */
async function showOwnPages(user) {
  firstPage = "access";
  document.body.classList.add("own");
  for (const [name, link] of LINKS) {
    const { GRANT } = link.dataset.script ? await moduleOf(name) : {};
    link.hidden = name !== firstPage && !(GRANT && hasGrant(user, GRANT));
  }
  const update = () => document.hidden || moduleOf(current()).then((module) => module.updateOwnPage?.());
  addEventListener("hashchange", () => setTimeout(update));
  setInterval(update, 1000);
}

const user = await account();
LINKS.get("access").hidden = !user.has_users || hasGrant(user, "admin");
if (user.name && !hasGrant(user, "status")) await showOwnPages(user);
else followCluster();
addEventListener("hashchange", turnPage);
turnPage();
showAccount(byId("account"));
