// The etcd page: keys by prefix at any revision, leases, watches, and edits if they are allowed.

import { byId, bytes, fillTable, make, say, whole } from "./dom.js";
import { pack, showData, unpack } from "./data.js";
import { actions, confirm, editor, notice, rights, send } from "./edits.js";
import { account, hasGrant, scopesOf } from "./requests.js";
import { summarizeGroup, withFindings } from "./services.js";
import { fetchWithKey } from "./session.js";
import { askWatches } from "./watches.js";

let begun = false;
/** The cursor and offset of each page visited. The last one is on screen. */
let turned = [{ from: null, before: 0 }];
/** The first page. Later pages use its revision, so no key is missed or repeated. */
let first = null;
/** Counts requests for a value, so that a late response does not replace a newer one, or a form opened on it. */
let requests = 0;

/** @param {{ nodes: { kv?: { keys: number, leases: number, alarms?: unknown[] } }[] }} cluster */
export function summarize(cluster) {
  const { keys = 0, leases = 0 } = cluster.nodes[0]?.kv ?? {};
  return withFindings("etcd", cluster, summarizeGroup(cluster, "kv", `Keys: ${whole(keys)}. Leases: ${whole(leases)}.`));
}

export const GRANT = "etcd";

export function openPage() {
  const [, named] = location.hash.split("/");
  if (named !== undefined) byId("keys-prefix").value = decodeURIComponent(named);
  if (!begun) {
    begun = true;
    byId("keys-form").addEventListener("submit", (event) => {
      event.preventDefault();
      list();
    });
    byId("keys-on").addEventListener("click", (event) => turn(event.target.next));
    byId("keys-back").addEventListener("click", () => turn(null));
    actions(byId("keys-actions"), [["New key", showCreateForm]]);
  }
  account().then((user) => {
    byId("keys-prefix").value ||= scopesOf(user, GRANT)[0] ?? "";
    byId("keys-others").hidden = user.has_users && !hasGrant(user, "admin");
    list();
  });
}

/** The selected revision; 0 is the newest. */
function revision() {
  return Math.max(0, Math.floor(Number(byId("keys-revision").value) || 0));
}

/** A key or a prefix is sent in the query, because a browser resolves `..` in a path. `raw` has it in base64 already. */
function placeOf(key, raw) {
  return `-?raw=${raw || pack(new TextEncoder().encode(key)).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "")}`;
}

async function ask(kind, key, at, { raw, from } = {}) {
  const answer = await fetchWithKey(`/dashboard/${kind}/${at}/${placeOf(key, raw)}${from ? `&from=${from}` : ""}`);
  return answer.json();
}

/** Shows the list from its beginning. */
async function list() {
  const [prefix, at] = [byId("keys-prefix").value, revision()];
  try {
    const told = await ask("keys", prefix, at);
    first = { ...told, prefix, at: at || told.revision };
    turned = [{ from: null, before: 0 }];
    show(first);
    if (!byId("keys-others").hidden) showWatched(first);
  } catch {
    say(byId("keys-note"), "The node did not respond. Try again.");
  }
}

/** Shows the next or the previous page. */
async function turn(next) {
  const parts = next ? [...turned, next] : turned.slice(0, -1);
  const { from } = parts.at(-1);
  try {
    const told = from ? await ask("keys", first.prefix, first.at, { from }) : first;
    if (!told.error) turned = parts;
    show(told);
  } catch {
    say(byId("keys-note"), "The node did not respond. Try again.");
  }
}

const COLUMNS = [
  ["Key", (kv) => make("button", { type: "button", class: "mono", text: kv.key, click: () => choose(kv) })],
  ["Version", (kv) => whole(kv.version), "right"],
  ["Created at", (kv) => whole(kv.create_revision), "right"],
  ["Changed at", (kv) => whole(kv.mod_revision), "right"],
  ["Lease", (kv) => (kv.lease === "0" ? "–" : make("code", { text: kv.lease }))],
];

const LEASES = [
  ["Lease", (lease) => make("code", { text: lease.id })],
  ["Granted for", (lease) => `${whole(lease.ttl)}\u2009s`, "right"],
  ["Keys", (lease) => (lease.keys_total ? make("span", { class: "mono", text: lease.keys.join(", ") + (lease.keys_total > lease.keys.length ? ` and ${whole(lease.keys_total - lease.keys.length)} more` : "") }) : "none")],
];

const WATCHED = [
  ["Watched", (watch) => make("span", { class: "mono", text: rangeOf(watch) })],
  ["Through", (watch) => watch.node],
  ["Watches", (watch) => whole(watch.count), "right"],
];

function rangeOf({ key, end, is_prefix: isPrefix }) {
  const first = key === "\0" ? "" : key;
  if (!end) return key;
  return isPrefix || end === "\0" ? `${first}*` : `${first} to ${end}`;
}

function show(told) {
  say(byId("keys-note"), told.error ?? inWords(told));
  if (told.locked) offerToSignIn();
  fillTable(byId("keys"), COLUMNS, told.keys ?? [], told.error ? "Nothing is shown." : "No keys have this prefix.");
  fillTable(byId("leases"), LEASES, told.leases ?? [], told.error ? "Nothing is shown." : "There are no leases.");
  showTurns(told);
  say(byId("leases-note"), !told.leases ? "" : count(told.leases_total, told.leases.length, "granted"));
}

/** Shows the watches, on all nodes, that overlap the listed prefix. */
async function showWatched(list) {
  const { lists, total, silence } = list.error ? { lists: [] } : await askWatches(`keys/${placeOf(list.prefix)}`);
  if (list !== first) return;
  const watched = lists.flatMap(({ node, watches }) => watches.map((watch) => ({ ...watch, node })));
  watched.sort((a, b) => (a.key > b.key) - (a.key < b.key));
  fillTable(byId("watched"), WATCHED, watched, lists.length ? "There are no watches on this prefix." : "Nothing is shown.");
  const listed = watched.reduce((sum, watch) => sum + watch.count, 0);
  say(byId("watched-note"), [lists.length && count(total, listed, "set"), silence].filter(Boolean).join("; "));
}

/** Updates the paging controls. */
function showTurns({ keys = [], next }) {
  const { before } = turned.at(-1);
  byId("keys-turns").hidden = !next && turned.length === 1;
  byId("keys-back").disabled = turned.length === 1;
  byId("keys-on").disabled = !next;
  byId("keys-on").next = next && { from: next, before: before + keys.length };
  say(byId("keys-place"), !keys.length ? "" : `${whole(before + 1)} to ${whole(before + keys.length)} of ${whole(first.count ?? 0)}`);
}

async function offerToSignIn() {
  const { is_known: isKnown } = await rights();
  if (isKnown === false) byId("keys-note").append(" ", make("a", { href: "/dashboard/sign-in", text: "Sign in as an admin" }));
}

function count(all, listed, word) {
  return `${whole(all)} ${word}${listed < all ? `; the first ${whole(listed)} are listed` : ""}`;
}

function inWords(told) {
  const compacted = told.compacted > 0 ? `; revisions before ${whole(told.compacted)} are compacted` : "";
  return `${whole(first.count)} ${first.count === 1 ? "key" : "keys"}. The newest revision is ${whole(told.revision)}${compacted}.`;
}

/** The value is drawn below the list, which may be longer than the window. */
async function choose({ key, raw }) {
  await open(key, null, raw);
  byId("key").scrollIntoView({ block: "nearest" });
}

/** Shows a key's value with `note` above it. `raw` holds the bytes of a key that is not UTF-8. */
async function open(key, note = null, raw = null) {
  const request = ++requests;
  const told = await ask("key", key, revision(), { raw }).catch(() => ({ error: "The node did not respond. Try again." }));
  if (request !== requests) return;
  const work = make("div", { class: "bar actions" });
  const head = make("div", { class: "title" }, make("h2", { class: "mono", text: key }), work);
  const kv = told.keys?.[0];
  byId("key").replaceChildren(...(note ? [note] : []), head, ...(kv ? showData(kv.value, kv.value_bytes) : [make("p", { class: "soft", text: told.error ?? "There is no such key." })]));
  // Past revisions are read-only.
  if (kv && revision() === 0 && kv.is_text) actions(work, choices(kv, head));
}

function choices(kv, head) {
  const form = (element) => {
    head.parentElement.querySelector(".notice")?.remove();
    while (head.nextSibling) head.nextSibling.remove();
    head.querySelector(".actions").replaceChildren();
    head.after(element);
  };
  const isWhole = unpack(kv.value).length === kv.value_bytes;
  return [isWhole && ["Edit", () => form(change(kv))], ["Delete", () => form(remove(kv)), "danger"]].filter(Boolean);
}

/** Reloads the key and the list after an edit. */
function settle(key, note) {
  list();
  return open(key, note);
}

function change({ key, value, mod_revision: changed }) {
  let before = unpack(value);
  const save = async (raw) => {
    const result = await send({ act: "put_key", key, mod_revision: changed, value: pack(raw) });
    const undo = () => send({ act: "put_key", key, mod_revision: result.revision, value: pack(before) });
    if (result.done) settle(key, notice(`Saved at revision ${result.revision}.`, undo, () => settle(key, notice("Undone: the previous value is restored."))));
    return result;
  };
  const newest = async () => {
    const kv = (await ask("key", key, 0)).keys?.[0];
    [changed, before] = [kv?.mod_revision ?? 0, unpack(kv?.value)];
    return before;
  };
  return editor({ before, save, newest, cancel: () => open(key) });
}

function showCreateForm() {
  requests += 1;
  byId("key").replaceChildren(create());
}

function create() {
  const cancel = () => byId("key").replaceChildren(make("p", { class: "soft", text: "Choose a key to see its value." }));
  const save = async (raw, key) => {
    const result = await send({ act: "put_key", key, mod_revision: 0, value: pack(raw) });
    const undo = () => send({ act: "delete_key", key, mod_revision: result.revision });
    if (result.done) settle(key, notice(`Created at revision ${result.revision}.`, undo, () => settle(key, notice("Undone."))));
    return result.moved ? { error: `${key} already exists` } : result;
  };
  return editor({ before: new Uint8Array(), name: "Name of the new key", save, cancel });
}

function remove({ key, value, value_bytes: size, mod_revision: changed, lease }) {
  const act = async () => {
    const result = await send({ act: "delete_key", key, mod_revision: changed });
    // Undo is offered only if the key had no lease and its whole value was loaded.
    const undo = () => send({ act: "put_key", key, mod_revision: 0, value });
    const isPlain = lease === "0" && unpack(value).length === size;
    if (result.done) settle(key, notice(`${key} is deleted.`, isPlain && undo, () => settle(key, notice("Restored as a new key with the same value."))));
    return result;
  };
  return confirm(`Delete ${key}, with ${bytes(size)}?`, "Delete", act, () => open(key));
}
