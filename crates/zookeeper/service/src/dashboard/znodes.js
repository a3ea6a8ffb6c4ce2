// The ZooKeeper page: a lazily loaded tree, details of the selected znode, and edits if they are allowed.

import { byId, bytes, make, say, whole } from "./dom.js";
import { pack, showData, unpack } from "./data.js";
import { actions, confirm, editor, notice, send } from "./edits.js";
import { account, hasGrant } from "./requests.js";
import { summarizeGroup, withFindings } from "./services.js";
import { fetchWithKey } from "./session.js";
import { askWatches } from "./watches.js";

/** Counts requests for details, so that a late response does not replace a newer one, or a form opened on it. */
let requests = 0;
let root = null;

/** @param {{ nodes: { znodes: number, sessions: number }[] }} cluster */
export function summarize(cluster) {
  const { znodes = 0, sessions = 0 } = cluster.nodes[0] ?? {};
  return withFindings("zookeeper", cluster, summarizeGroup(cluster, "coordination", `Znodes: ${whole(znodes)}. Sessions: ${whole(sessions)}.`));
}

export const GRANT = "zookeeper";

/** Shows the znode that the URL names, and reads its ancestors again. */
export function openPage() {
  if (!root) begin();
  const [, named = ""] = location.hash.split("/");
  const path = decodeURIComponent(named) || "/";
  return path === "/" ? Promise.all([open(root), choose(root)]) : settle(path);
}

function begin() {
  root = item("/", "/", 1, false);
  byId("znode-tree").append(root);
  byId("znode-tree").addEventListener("keydown", onKey);
  byId("znode-form").addEventListener("submit", (event) => {
    event.preventDefault();
    // `app/x` and `/app/x/` both mean `/app/x`.
    reveal(`/${byId("znode-path").value.trim().split("/").filter(Boolean).join("/")}`);
  });
  root.tabIndex = 0;
}

/** A znode's URL, relative to /dashboard/. */
function placeOf(path) {
  return `znodes${path.split("/").map(encodeURIComponent).join("/")}`;
}

async function ask(path) {
  const answer = await fetchWithKey(`/dashboard/${placeOf(path)}`);
  if (answer.headers.get("content-type") !== "application/json") throw new Error(await answer.text());
  return answer.json();
}

/** `children` is their number, or true if that is not known. */
function item(path, name, children, ephemeral) {
  const twist = make("span", { class: "twist", "aria-hidden": "true", text: children ? "▸" : "" });
  const line = make("div", { class: "item" }, twist, make("span", { text: name }),
    make("span", { class: "count", text: ephemeral ? "ephemeral" : children && children !== true && path !== "/" ? whole(children) : "" }));
  const element = make("li", { role: "treeitem", tabindex: -1, "aria-expanded": children ? "false" : null, "aria-selected": "false" }, line);
  element.path = path;
  line.addEventListener("click", (event) => {
    const toggled = event.target === twist;
    if (toggled && element.getAttribute("aria-expanded") === "true") close(element);
    else if (children) open(element);
    if (!toggled) choose(element);
  });
  return element;
}

/** Expands a branch and reloads its children. */
async function open(element) {
  const answer = await ask(element.path).catch(() => null);
  if (!answer?.children) return;
  const base = element.path === "/" ? "" : element.path;
  const items = answer.children.map((child) => item(`${base}/${child.name}`, child.name, child.children, child.ephemeral));
  const more = (answer.stat?.num_children ?? 0) - items.length;
  if (more > 0) items.push(make("li", { class: "soft item", text: `and ${whole(more)} more; type a path` }));
  element.querySelector("ul")?.remove();
  if (items.length === 0) return;
  element.append(make("ul", { role: "group" }, ...items));
  setOpen(element, true);
}

function close(element) {
  element.querySelector("ul")?.remove();
  setOpen(element, false);
}

function setOpen(element, isOpen) {
  element.setAttribute("aria-expanded", String(isOpen));
  element.querySelector(".twist").textContent = isOpen ? "▾" : "▸";
}

async function choose(element, note = null) {
  for (const other of byId("znode-tree").querySelectorAll("[aria-selected='true']")) other.setAttribute("aria-selected", "false");
  for (const other of byId("znode-tree").querySelectorAll("[tabindex='0']")) other.tabIndex = -1;
  element.setAttribute("aria-selected", "true");
  element.tabIndex = 0;
  await show(element.path, note);
}

/** Reloads every ancestor of a path, and shows the znode with `note` above it. Returns its tree item, if there is one. */
async function reveal(path, note = null) {
  let element = root;
  for (const name of path.split("/").filter(Boolean)) {
    await open(element);
    const next = [...element.querySelectorAll(":scope > ul > li")].find((child) => child.path?.split("/").at(-1) === name);
    if (!next) return void (await show(path, note));
    element = next;
  }
  element.focus();
  await choose(element, note);
  return element;
}

function visible() {
  return [...byId("znode-tree").querySelectorAll("[role='treeitem']")];
}

/** Standard keyboard navigation for an ARIA tree. */
function onKey(event) {
  const element = event.target.closest("[role='treeitem']");
  const all = visible();
  const at = all.indexOf(element);
  const isOpen = element?.getAttribute("aria-expanded") === "true";
  const focus = (other) => other?.focus();
  const keys = {
    ArrowDown: () => focus(all[at + 1]), ArrowUp: () => focus(all[at - 1]), Home: () => focus(all[0]), End: () => focus(all.at(-1)),
    ArrowRight: () => (isOpen ? focus(all[at + 1]) : element.hasAttribute("aria-expanded") && open(element)),
    ArrowLeft: () => (isOpen ? close(element) : focus(element.parentElement.closest("[role='treeitem']"))),
    Enter: () => choose(element), " ": () => choose(element),
  };
  if (!element || !keys[event.key]) return;
  event.preventDefault();
  keys[event.key]();
}

/** Shows a znode with `note` above it. */
async function show(path, note = null) {
  const request = ++requests;
  byId("znode-path").value = path;
  if (location.hash.startsWith("#znodes")) history.replaceState(null, "", path === "/" ? "#znodes" : `#znodes/${encodeURIComponent(path)}`);
  const place = byId("znode");
  try {
    const znode = await ask(path);
    if (request !== requests) return;
    place.replaceChildren(...(note ? [note] : []), ...(!znode.stat ? nothing(path, znode) : describe(znode)));
  } catch (error) {
    if (request === requests) place.replaceChildren(...nothing(path, { error: error.message }));
  }
}

function nothing(path, { hidden, error = "Your grants begin below this znode." }) {
  const why = hidden ? "This znode's access control list does not allow anonymous reads, and the dashboard has no ZooKeeper credentials." : error;
  return [make("h2", { class: "mono", text: path }), make("p", { class: "soft", text: why })];
}

function describe(znode) {
  const { stat, holder } = znode;
  const moment = (ms) => (ms ? new Date(ms).toLocaleString() : "–");
  const facts = [
    ["Version", `${stat.version} of the data, ${stat.cversion} of the children, ${stat.aversion} of the ACL`],
    ["Created", `${moment(stat.ctime)}, zxid ${stat.czxid}`], ["Changed", `${moment(stat.mtime)}, zxid ${stat.mzxid}`],
    ["Children", `${whole(stat.num_children)}, last change zxid ${stat.pzxid}; ${whole(znode.descendants)} znodes below`],
    ["Ephemeral", holder ? `held by session ${holder.session} at n${holder.server}` : "no"],
    ["Access", znode.acl.map((entry) => `${entry.scheme}:${entry.id} ${entry.perms}`).join(", ")],
  ];
  const watches = make("dd", { text: "asking every node" });
  watchesOf(znode.path).then((words) => say(watches, words));
  const work = make("div", { class: "bar actions" });
  const head = make("div", { class: "title" }, make("h2", { class: "mono", text: znode.path }), work);
  actions(work, choices(znode, head));
  return [
    head,
    make("dl", { class: "facts" }, ...facts.flatMap(([name, value]) => [make("dt", { text: name }), make("dd", { text: value })]), make("dt", { text: "Watches" }), watches),
    ...showData(znode.data, znode.data_bytes),
  ];
}

/** Describes the watches on a znode, across all nodes. */
async function watchesOf(path) {
  const user = await account();
  if (user.has_users && !hasGrant(user, "admin")) return "shown only to administrators";
  const { lists, total, silence } = await askWatches(placeOf(path));
  const listed = lists.flatMap(({ node, watches }) => watches.map(({ kind, session }) => `${kind}${session ? ` by ${session}` : ""} at ${node}`));
  const more = total > listed.length ? ` and ${whole(total - listed.length)} more` : "";
  const words = lists.length ? `${listed.join(", ")}${more}` || "none" : "";
  return [words, silence].filter(Boolean).join("; ");
}

/** The actions available for a znode. Their forms replace everything below the heading. */
function choices(znode, head) {
  const { path, stat } = znode;
  const back = () => show(path);
  const open = (form) => {
    head.parentElement.querySelector(".notice")?.remove();
    while (head.nextSibling) head.nextSibling.remove();
    head.querySelector(".actions").replaceChildren();
    head.after(form);
  };
  const isWhole = unpack(znode.data).length === znode.data_bytes;
  const isOurs = path === "/" || path === "/zookeeper" || path.startsWith("/zookeeper/");
  return [
    isWhole && !isOurs && ["Edit", () => open(change(znode, back))],
    stat.ephemeral_owner === "0x0" && !path.startsWith("/zookeeper") && ["New child", () => open(create(path, back))],
    !isOurs && stat.num_children === 0 && ["Delete", () => open(remove(znode, back)), "danger"],
  ].filter(Boolean);
}

function change({ path, data, stat }, cancel) {
  let [version, before] = [stat.version, unpack(data)];
  const save = async (bytes) => {
    const result = await send({ act: "set_znode", path, version, data: pack(bytes) });
    const was = pack(before);
    const undo = () => send({ act: "set_znode", path, version: version + 1, data: was });
    if (result.done) show(path, notice(`Saved as version ${version + 1}.`, undo, () => show(path, notice("Undone: the previous value is restored."))));
    return result;
  };
  const newest = async () => {
    const znode = await ask(path);
    if (!znode.stat) return null;
    [version, before] = [znode.stat.version, unpack(znode.data)];
    return before;
  };
  return editor({ before, save, newest, cancel });
}

function create(parent, cancel) {
  const base = parent === "/" ? "" : parent;
  const save = async (bytes, name) => {
    const path = `${base}/${name}`;
    const result = await send({ act: "create_znode", path, data: pack(bytes) });
    const undo = () => send({ act: "delete_znode", path, version: 0 });
    if (result.done) await settle(path, notice("Created. Anyone can read and change it.", undo, () => settle(parent, notice(`Undone: ${path} is gone.`))));
    return result.moved ? { error: `${path} already exists, or ${parent} was deleted` } : result;
  };
  return editor({ before: new Uint8Array(), name: `Name of the new znode below ${parent}`, save, cancel });
}

function remove({ path, data, data_bytes: size, stat, acl }, cancel) {
  const parent = path.slice(0, path.lastIndexOf("/")) || "/";
  const act = async () => {
    const result = await send({ act: "delete_znode", path, version: stat.version });
    // Undo creates a persistent znode with an open ACL, so it is offered only for such znodes.
    const isPlain = stat.ephemeral_owner === "0x0" && acl.length === 1 && acl[0].scheme === "world" && acl[0].perms === "rwcda" && unpack(data).length === size;
    const undo = () => send({ act: "create_znode", path, data });
    if (result.done) await settle(parent, notice(`${path} is deleted.`, isPlain && undo, () => settle(path, notice("Restored as a new znode with the same data."))));
    return result;
  };
  return confirm(`Delete ${path}, version ${stat.version}, with ${bytes(size)} of data?`, "Delete", act, cancel);
}

/** Reloads the tree after an edit and shows a path. */
async function settle(path, note) {
  const element = await reveal(path, note);
  if (element) await open(element);
}
