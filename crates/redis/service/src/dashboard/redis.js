// The Redis page shows the order of the chain and each replica's statistics.

import { byId, bytes, fillTable, make, say, whole } from "./dom.js";
import { withFindings } from "./services.js";

/**
 * @typedef {"epoch" | "min_replicas" | "applied" | "in_flight" | "version_queries" | "keys" | "memory_bytes" | "connections"} Figure
 * @typedef {Record<Figure, number> & { state: string, address: string, durability: string, placed?: number[], instances?: ShardReplica[], instance_chains?: string[] }} Replica
 * @typedef {Record<"shard" | "applied" | "keys" | "memory_bytes" | "maxmemory" | "evicted", number> & { chain: string, standby?: boolean, state: string, placed: number[], writes_refused: string | null }} ShardReplica
 * @typedef {{ chain: string, state: string, serving: number[], newest?: ShardReplica }} Shard
 * @typedef {{ name: string, epoch: number, serving: number[], joining: number[], leaving: number[] }} View
 * @typedef {{ id: number, redis?: Replica, views?: View[], isDown?: boolean }} Member
 * @typedef {{ nodes: Member[], unreachable: number[], workers?: Record<string, { status: Member | null }> }} Cluster
 */

/** @type {Record<string, string>} */
const TONES = { serving: "good", joining: "warn", leaving: "warn", no_lease: "bad", failed: "bad", down: "bad", degraded: "warn", "read-only": "bad" };
/** @type {Record<string, string>} */
const DUTIES = { head: "orders writes", middle: "passes writes on", tail: "commits writes", "head and tail": "has the only copy", joining: "copies the data" };
const WITHOUT_REPLICA = ["off", "unused", "gateway"];
/** @type {[string, Figure, (value: number) => string][]} */
const FIGURES = [
  ["Epoch", "epoch", whole], ["Applied", "applied", whole], ["In flight", "in_flight", whole], ["Version queries", "version_queries", whole],
  ["Keys", "keys", whole], ["Memory", "memory_bytes", bytes], ["Clients", "connections", whole],
];

export const GRANT = "redis";

export function openPage() {
  import("./redis-instances.js").then(({ showInstances }) => showInstances());
}

/** The nodes that answer. Workers hold replicas too. @param {Cluster} cluster */
function nodesOf({ nodes, workers = {} }) {
  return [...nodes, ...Object.values(workers).flatMap(({ status }) => status ?? [])];
}

/** @param {Cluster} cluster */
export function updatePage(cluster) {
  const nodes = nodesOf(cluster);
  const view = newestView(nodes);
  const order = view ? [...view.serving, ...view.joining] : [];
  const members = holders(nodes, cluster.unreachable);
  say(byId("redis-note"), summary(nodes, view));
  byId("redis-chain")?.replaceChildren(...order.map((id) => box(members.find((member) => member.id === id) ?? { id }, role(id, view))));
  fillTable(byId("redis-replicas"), columns(view), members, nodes.length ? "No node has a replica yet." : "No node answers.");
  fillTable(byId("redis-instances"), SHARD_COLUMNS, shards(nodes), "There is none.");
}

/** The chains of the named instances. @param {Member[]} nodes @returns {Shard[]} */
function shards(nodes) {
  const replicas = nodes.flatMap(({ id, redis }) => (redis?.instances ?? []).filter((it) => !it.standby).map((replica) => ({ id, replica })));
  const chains = new Set(nodes.flatMap(({ redis }) => redis?.instance_chains ?? []));
  return [...chains].map((chain) => {
    const up = replicas.filter(({ replica }) => replica.chain === chain && ["serving", "leaving"].includes(replica.state));
    const newest = up.map(({ replica }) => replica).sort((a, b) => a.applied - b.applied).at(-1);
    const serving = up.map(({ id }) => id);
    if (!newest) return { chain, state: "down", serving };
    const whenWritable = newest.placed.every((id) => serving.includes(id)) ? "serving" : "degraded";
    return { chain, state: newest.writes_refused ? "read-only" : whenWritable, serving, newest };
  });
}

/** @type {[string, (shard: Shard) => string | Node, string?][]} */
const SHARD_COLUMNS = [
  ["Chain", ({ chain }) => chain],
  ["State", ({ state }) => make("span", { class: `pill ${TONES[state]}`, text: state })],
  ["Nodes", ({ serving }) => serving.map((id) => `n${id}`).join(", ") || "–"],
  ["Keys", ({ newest }) => (newest ? whole(newest.keys) : "–"), "right"],
  ["Memory", ({ newest }) => (newest ? `${bytes(newest.memory_bytes)} of ${bytes(newest.maxmemory)}` : "–"), "right"],
  ["Evicted", ({ newest }) => (newest ? whole(newest.evicted) : "–"), "right"],
];

/** @param {Member[]} nodes */
function newestView(nodes) {
  return nodes.flatMap((node) => node.views ?? []).filter(({ name }) => name === "redis").sort((a, b) => a.epoch - b.epoch).at(-1);
}

/** The nodes that have a replica, or must have one. @param {Member[]} nodes @param {number[]} unreachable @returns {Member[]} */
function holders(nodes, unreachable) {
  const view = newestView(nodes);
  const running = nodes.filter(({ redis }) => redis && !WITHOUT_REPLICA.includes(redis.state));
  // A chain without a row has a replica on every member.
  const placed = [...running, ...nodes].find(({ redis }) => redis?.placed?.length)?.redis?.placed ?? (view ? unreachable : []);
  const ids = new Set([...placed, ...running.map(({ id }) => id), ...view?.serving ?? [], ...view?.joining ?? []]);
  return [...ids].sort((a, b) => a - b).map((id) => nodes.find((node) => node.id === id) ?? { id, isDown: true });
}

/** @param {Cluster} cluster */
export function summarize(cluster) {
  return withFindings("redis", cluster, summarizeUse(cluster));
}

/** @param {Cluster} cluster @returns {import("./services.js").Summary} */
function summarizeUse(cluster) {
  const nodes = nodesOf(cluster);
  if (!nodes.some(({ redis }) => redis && redis.state !== "off")) return { state: "off", text: "It is off in the configuration." };
  const named = shards(nodes);
  const serving = nodes.flatMap(({ redis }) => (redis?.state === "serving" ? [redis] : []));
  if (!newestView(nodes) && !named.length) return { state: "unused", text: "No client has connected yet." };
  const counted = [...serving.slice(0, 1), ...named.flatMap(({ newest }) => newest ?? [])];
  const total = (/** @type {"keys" | "memory_bytes"} */ figure) => counted.reduce((sum, replica) => sum + replica[figure], 0);
  const parts = [counted.length && `Keys: ${whole(total("keys"))}, in ${bytes(total("memory_bytes"))}.`, named.length && `Chains of named instances: ${named.length}.`];
  return { state: serving.some((it) => it.in_flight) ? "busy" : "healthy", text: parts.filter(Boolean).join(" ") };
}

/** @param {Member[]} nodes @param {View} [view] */
function summary(nodes, view) {
  const replica = nodes.find(({ redis }) => redis && redis.state !== "off")?.redis;
  if (!replica) return "Redis is off. To turn it on, set listen in the [redis] table of each node.";
  if (nodes.some(({ redis }) => redis?.instance_chains?.some((it) => it.startsWith("default-"))) && !view) return "It has changed its shards, and its chains are listed below.";
  if (!view) return `The chain forms when the first client connects, for example to ${replica.address}.`;
  const gateways = nodes.filter(({ redis }) => redis?.state === "gateway").length;
  const others = gateways ? ` Nodes without a replica, which pass their clients on: ${gateways}.` : "";
  return `Epoch ${view.epoch}, durability “${replica.durability}”. Every serving replica answers reads.${others}`;
}

/** @param {number} id @param {View} [view] */
function role(id, view) {
  if (view?.joining.includes(id)) return "joining";
  if (!view?.serving.includes(id)) return view?.leaving.includes(id) ? "leaving" : "–";
  if (view.serving.length === 1) return "head and tail";
  if (id === view.serving[0]) return "head";
  return id === view.serving.at(-1) ? "tail" : "middle";
}

/** @param {Member} member */
function statePill({ redis, isDown }) {
  const state = isDown ? "down" : redis?.state ?? "off";
  return make("span", { class: `pill ${TONES[state] ?? ""}`, text: state.replace("_", " ") });
}

/** @param {Member} member @param {string} place */
function box(member, place) {
  return make("li", {}, make("b", { text: `n${member.id} · ${place}` }), make("span", { class: "soft", text: DUTIES[place] }), statePill(member));
}

/** @param {View} [view] */
function columns(view) {
  /** @type {[string, (member: Member) => string | Node, string?][]} */
  const all = [["Node", ({ id }) => `n${id}`], ["Role", ({ id }) => role(id, view)], ["State", statePill], ["Address", ({ redis }) => redis?.address || "–"]];
  for (const [title, field, format] of FIGURES) all.push([title, ({ redis }) => (redis ? format(redis[field]) : "–"), "right"]);
  return all;
}
