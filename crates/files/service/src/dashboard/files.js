// The Files page shows chunkservers, disks and repair progress. It also has a file browser that
// shows previews and each chunk's replicas. The URL fragment `#files/PATH?AFTER` selects a file, or
// one page of a directory listing.

import { pack, showData } from "./data.js";
import { byId, bytes, fillTable, make, say, span, whole } from "./dom.js";
import { leading, membersOf } from "./members.js";
import { account, scopesOf } from "./requests.js";
import { withFindings } from "./services.js";
import { fetchWithKey } from "./session.js";

/**
 * @typedef {"files" | "bytes" | "repair_bytes"} Figure
 * @typedef {Record<Figure, number> & { state: string, address: string }} Status
 * @typedef {{ nodes: { id: number, files?: Status, ports?: { s3?: { address: string } } }[] }} Cluster
 * @typedef {{ capacity: number, free: number, full: boolean, failed: boolean }} Disk
 * @typedef {{ node: number, rack: string, state: string, chunks: number, used: number, disks: Disk[] }} Server
 * @typedef {{ servers: Server[], repairBytesDone: number, repairBytesLeft: number, repairSecondsLeft: number | null, spaceNotes?: string[] }} Health
 * @typedef {Record<"pathSuffix" | "type" | "owner" | "group" | "permission", string>} Names
 * @typedef {Names & Record<"length" | "childrenNum" | "replication" | "modificationTime", number> & { snapshotEnabled?: boolean }} Entry
 * @typedef {{ chunk: number, offset: number, length: number, nodes: number[] }} Block
 */
/** @template Row @typedef {[string, (row: Row) => string | Node, string?][]} Columns */

const PREVIEW_BYTES = 16 << 10;
const BLOCKS_MAX = 1000;
const HEALTH_PAUSE_MS = 1000;
/** More chunkservers than this are summarized by rack. */
const LISTED_MAX = 12;

const BUCKET = /^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$/;
/** @type {Record<string, string>} */
const ESCAPES = { ".~-": ".", ".~~": "/", ";-": ":", ";;": ";" };
/** @type {Record<string, string>} */
const TONES = { live: "good", stale: "warn", draining: "warn", dead: "bad" };
/** @type {Columns<Server>} */
const SERVER = [
  ["Node", ({ node }) => `n${node}`],
  ["Rack", ({ rack }) => rack || "–"],
  ["State", ({ state }) => pill(TONES[state] ?? "", state)],
  ["Chunks", ({ chunks }) => whole(chunks), "right"],
  ["Stored", ({ used }) => bytes(used), "right"],
  ["Disks", ({ disks }) => make("div", {}, ...disks.map(showDisk))],
];
/** @type {Columns<[string, Server[]]>} */
const RACK = [
  ["Rack", ([name]) => name || "–"],
  ["Live", ([, all]) => pill(all.every(isLive) ? "good" : all.some(isLive) ? "warn" : "bad", `${all.filter(isLive).length} of ${all.length}`)],
  ["Chunks", ([, all]) => whole(all.reduce((sum, { chunks }) => sum + chunks, 0)), "right"],
  ["Stored", ([, all]) => bytes(all.reduce((sum, { used }) => sum + used, 0)), "right"],
  ["Free", ([, all]) => bytes(all.flatMap(({ disks }) => disks).reduce((sum, it) => sum + (it.failed ? 0 : it.free), 0)), "right"],
];
/** @type {Columns<Entry>} */
const ATTRIBUTES = [
  ["Size", (it) => (it.type === "FILE" ? bytes(it.length) : count(it.childrenNum, "item")), "right"],
  ["Replication", ({ replication }) => String(replication || "–"), "right"],
  ["Owner", ({ owner, group }) => `${owner}:${group}`],
  ["Mode", ({ permission }) => permission.padStart(3, "0")],
  ["Modified", ({ modificationTime }) => new Date(modificationTime).toLocaleString([], { hour12: false })],
];

/** The address that the browser shows or is loading. */
let browsed = "";
let isHealthDue = true;
/** The address of an S3 port, if any node has one. */
let s3Address = "";

/** @param {Cluster} cluster */
export function summarize(cluster) {
  return withFindings("files", cluster, summarizeUse(cluster));
}

/** @param {Cluster} cluster @returns {import("./services.js").Summary} */
function summarizeUse(cluster) {
  const all = cluster.nodes.flatMap(({ files }) => (files && files.state !== "off" ? [files] : []));
  if (!all.length) return { state: "off", text: "It is off in the configuration." };
  if (all.every(({ state }) => state === "unused")) return { state: "unused", text: "No client has connected yet." };
  /** @type {Status} */
  const master = leading(membersOf(cluster, "files"))?.node.files ?? all[0];
  return { state: "healthy", text: `${count(master.files, "file")} with ${bytes(master.bytes)}.` };
}

export const GRANT = "files";

export function openPage() {
  browsed = "";
  byId("files-refresh")?.addEventListener("click", browse);
}

/** @param {Cluster} cluster */
export function updatePage(cluster) {
  const { state, text, next = "" } = summarize(cluster);
  say(byId("files-note"), `${text} ${state === "unused" ? "To store a file, run: quorate fs put FILE /" : next}`);
  // Avoid sending requests to an unused service, because any request would start it.
  const isServing = cluster.nodes.some(({ files }) => files?.state === "serving");
  byId("files-browser")?.toggleAttribute("hidden", !isServing);
  s3Address = cluster.nodes.map(({ ports }) => ports?.s3?.address).find(Boolean) ?? "";
  if (isServing && isHealthDue) updateHealth();
  if (isServing && browsed !== location.hash) browse();
}

/** For a user who does not see the cluster's state. */
export function updateOwnPage() {
  byId("files-browser")?.removeAttribute("hidden");
  if (browsed !== location.hash) browse();
}

async function updateHealth() {
  isHealthDue = false;
  await ask("/", "GETHEALTH").then(showHealth, (error) => fillTable(byId("files-servers"), SERVER, [], error.message));
  setTimeout(() => (isHealthDue = true), HEALTH_PAUSE_MS);
}

/** @param {Health} health */
function showHealth({ servers, repairBytesDone: done, repairBytesLeft: left, repairSecondsLeft: seconds, spaceNotes = [] }) {
  showServers(servers);
  byId("files-space")?.replaceChildren(...spaceNotes.map((text) => make("p", { text })));
  const progress = make("progress", { value: done, max: done + left, "aria-label": "Repair" });
  const text = `Repair has ${bytes(left)} left to copy${seconds ? `, and ends in about ${span(1000 * seconds)}` : ""}.`;
  byId("files-repair")?.replaceChildren(...(left ? [progress, text] : []));
}

/** Lists a few servers. Many are summarized by rack, followed by those that need attention. @param {Server[]} servers */
function showServers(servers) {
  const isMany = servers.length > LISTED_MAX;
  const troubled = servers.filter((it) => !isLive(it) || it.disks.some(({ full, failed }) => full || failed));
  const showsAll = !isMany || byId("files-all")?.matches(":checked");
  for (const id of ["files-summary", "files-many"]) byId(id)?.toggleAttribute("hidden", !isMany);
  const names = isMany ? [...new Set(servers.map(({ rack }) => rack))].sort() : [];
  const racks = names.map((name) => /** @type {[string, Server[]]} */ ([name, servers.filter(({ rack }) => rack === name)]));
  fillTable(byId("files-racks"), RACK, racks, "");
  say(byId("files-attention"), `${troubled.length} of ${servers.length} chunkservers need attention.`);
  const rows = showsAll ? servers : troubled.slice(0, LISTED_MAX);
  fillTable(byId("files-servers"), SERVER, rows, isMany ? "All chunkservers are live." : "No chunkserver has reported yet.");
}

/** @param {Server} server */
function isLive({ state }) {
  return state === "live";
}

/** @param {Disk} disk */
function showDisk({ capacity, free, full, failed }) {
  if (failed) return make("div", {}, pill("bad", "failed"));
  const meter = make("meter", { value: capacity - free, max: capacity, high: 0.9 * capacity, "aria-label": "Used space" });
  return make("div", {}, meter, ` ${bytes(free)} of ${bytes(capacity)} free `, full ? pill("warn", "full") : null);
}

async function browse() {
  const address = (browsed = location.hash);
  const [path, after = ""] = address.slice("#files".length).split("?").map(decode);
  const names = path.split("/").filter(Boolean);
  const tops = names.length ? [] : await grantedDirectories();
  const content = tops.length ? [table([["Your directories", (top) => link(top, top)]], tops, "")] : await showPath(`/${names.join("/")}`, after).catch((error) => [make("p", { class: "error", text: error.message })]);
  if (address !== browsed) return;
  // Move the focus, because the link that the user followed is about to be replaced.
  if (document.activeElement?.matches("#files-browser a")) byId("files-path")?.focus();
  const crumbs = names.flatMap((name, at) => [" / ", link(name, names.slice(0, at + 1).join("/"))]);
  byId("files-path")?.replaceChildren(link("Root", ""), ...crumbs);
  byId("files-content")?.replaceChildren(...content);
  say(byId("files-s3"), s3Address && describeInS3(names));
}

/** The directories of a user who may not list the root. */
async function grantedDirectories() {
  const user = await account();
  const scopes = scopesOf(user, GRANT);
  const hasHome = user.grants?.some((grant) => grant.startsWith(`${GRANT}:`));
  return scopes.length && hasHome ? [...new Set([...scopes, `/user/${user.name}`])] : scopes;
}

/** Says what a path is to clients of S3. @param {string[]} names */
function describeInS3([bucket, ...rest]) {
  if (!bucket) return `The directories here are the buckets of S3 at ${s3Address}, if S3 allows their names.`;
  if (!BUCKET.test(bucket) || rest.includes(".snapshot")) return "";
  if (rest[0] === ".s3-uploads") return "These are the parts of unfinished multipart uploads.";
  return `In S3: s3://${[bucket, ...rest.map(keyOf)].join("/")}`;
}

/** The part of a key that a name stands for. @param {string} name */
function keyOf(name) {
  if (name === ".s3-directory") return "";
  return name.startsWith("~s3~") ? name.slice(4).replace(/\.~[-~]|;[-;]/g, (escape) => ESCAPES[escape] ?? escape) : name;
}

/** @param {string} path @param {string} after @returns {Promise<Node[]>} */
async function showPath(path, after) {
  /** @type {Entry} */
  const entry = await ask(path, "GETFILESTATUS");
  return entry.type === "FILE" ? showFile(path, entry) : showDirectory(path, entry, after);
}

/** @param {string} path @param {Entry} directory @param {string} after */
async function showDirectory(path, directory, after) {
  const { partialListing, remainingEntries } = await ask(path, `LISTSTATUS_BATCH&startAfter=${encodeURIComponent(after)}`);
  /** @type {Entry[]} */
  const entries = partialListing.FileStatuses.FileStatus;
  const name = (/** @type {Entry} */ { pathSuffix, type }) => link(type === "FILE" ? pathSuffix : `${pathSuffix}/`, `${path}/${pathSuffix}`);
  const next = remainingEntries ? link("Next page", path, entries.at(-1)?.pathSuffix) : null;
  const snapshots = directory.snapshotEnabled && !path.includes("/.snapshot") ? link("Snapshots", `${path}/.snapshot`) : null;
  return [table([["Name", name], ...ATTRIBUTES], entries, "The directory is empty."), make("p", { class: "bar" }, next, snapshots)];
}

/** @param {string} path @param {Entry} file */
async function showFile(path, file) {
  /** @type {Block[]} */
  const blocks = (await ask(path, "GETFILEBLOCKLOCATIONS&nodes=true")).BlockLocation;
  const facts = ATTRIBUTES.flatMap(([title, value]) => [make("dt", { text: title }), make("dd", {}, value(file))]);
  /** @type {Columns<Block>} */
  const columns = [
    ["Chunk", ({ chunk }) => String(chunk)],
    ["Position in the file", ({ offset }) => whole(offset), "right"],
    ["Length", ({ length }) => bytes(length), "right"],
    ["Replicas", ({ nodes }) => showReplicas(nodes, file.replication)],
  ];
  const more = make("p", { class: "soft", text: blocks.length > BLOCKS_MAX ? `These are the first ${whole(BLOCKS_MAX)} parts.` : "" });
  return [make("dl", { class: "facts" }, ...facts), preview(path, file), table(columns, blocks.slice(0, BLOCKS_MAX), "An empty file has no chunks."), more];
}

/** @param {number[]} nodes @param {number} wanted */
function showReplicas(nodes, wanted) {
  if (!nodes.length) return pill("bad", "none");
  return pill(nodes.length < wanted ? "warn" : "good", nodes.sort((a, b) => a - b).map((node) => `n${node}`).join(", "));
}

/** Loads in the background, because a read of a lost chunk is slow to fail. @param {string} path @param {Entry} file */
function preview(path, file) {
  const place = make("div", { text: "Loading the preview…" });
  request(path, `OPEN&data=true&length=${PREVIEW_BYTES}`)
    .then(async (reply) => place.replaceChildren(...showData(pack(new Uint8Array(await reply.arrayBuffer())), file.length)))
    .catch((error) => place.replaceChildren(make("p", { class: "error", text: error.message })));
  return place;
}

/** @param {string} path @param {string} operation */
async function request(path, operation) {
  const reply = await fetchWithKey(`/dashboard/webhdfs/v1${encodePath(path)}?op=${operation}`);
  if (reply.ok) return reply;
  const { RemoteException, error } = await reply.json().catch(() => ({}));
  throw new Error(RemoteException?.message ?? error ?? `The node answered with status ${reply.status}.`);
}

/** The value inside a JSON reply. @param {string} path @param {string} operation */
async function ask(path, operation) {
  return Object.values(await (await request(path, operation)).json())[0];
}

/** @param {string} path */
function encodePath(path) {
  return `/${path.split("/").filter(Boolean).map(encodeURIComponent).join("/")}`;
}

/** A URL typed by the user may contain a stray `%`. @param {string} text */
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

/** @param {string} text @param {string} path @param {string} [after] */
function link(text, path, after) {
  return make("a", { text, href: `#files${encodePath(path)}${after ? `?${encodeURIComponent(after)}` : ""}` });
}

/** @template Row @param {Columns<Row>} columns @param {Row[]} rows @param {string} empty */
function table(columns, rows, empty) {
  const element = make("table");
  fillTable(element, columns, rows, empty);
  return make("div", { class: "scroll" }, element);
}

/** @param {string} tone @param {string} text */
function pill(tone, text) {
  return make("span", { class: `pill ${tone}`, text });
}

/** @param {number} number @param {string} noun */
function count(number, noun) {
  return `${whole(number)} ${noun}${number === 1 ? "" : "s"}`;
}
