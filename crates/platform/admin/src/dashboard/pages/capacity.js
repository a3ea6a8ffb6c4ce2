// Pure functions that tell how full the cluster is.

import { bytes, whole } from "./dom.js";
import { serviceTitle } from "./members.js";

/**
 * @typedef {{ service: string, name: string, unit: string, used: number, limit: number, refusals: number }} Meter
 * @typedef {{ id: number, budgets?: Meter[], jobs?: { slots: number | null, busy_slots: number },
 *   redis?: { instances?: { chain: string, standby?: boolean, memory_bytes: number, maxmemory: number }[] },
 *   files?: { bytes: number, chunks: number, replicas: number, free_bytes: number } }} Status
 * @typedef {{ nodes: Status[], workers?: Record<string, { status: Status | null }> }} Cluster
 * @typedef {{ title: string, used: string, free: string, percent: number }} Gauge
 */

/** From this use on, a limit needs attention, as in `quorate status`. */
export const NEAR_PERCENT = 80;

/** The budgets that stored data fills. Each is a title, a service and the budgets of which the fullest counts. @type {[string, string, string[]][]} */
const STORES = [
  ["ZooKeeper data", "zookeeper", ["data"]],
  ["etcd data", "etcd", ["quota", "data_memory"]],
  ["Redis, instance default", "redis", ["data"]],
  ["File metadata", "files", ["namespace"]],
];

/** The members and workers that answer. @param {Cluster} cluster */
function answering({ nodes, workers = {} }) {
  return [...nodes, ...Object.values(workers).flatMap(({ status }) => status ?? [])];
}

/** The budgets of all nodes, the fullest first. @param {Cluster} cluster */
function meters(cluster) {
  const all = answering(cluster).flatMap(({ id, budgets = [] }) => budgets.map((meter) => ({ ...meter, id, share: meter.limit ? meter.used / meter.limit : 0 })));
  return all.sort((a, b) => b.share - a.share);
}

/** @param {Cluster} cluster @param {string} service @param {string[]} names */
function fullest(cluster, service, names) {
  return meters(cluster).find((meter) => meter.service === service && names.includes(meter.name) && meter.limit);
}

/** @param {string} title @param {number} used @param {number} limit @param {(value: number) => string} format @returns {Gauge[]} */
function gauge(title, used, limit, format) {
  return limit ? [{ title, used: format(used), free: format(Math.max(0, limit - used)), percent: Math.floor(100 * used / limit) }] : [];
}

/** The resources that an operator plans for. A service that is off has none. @param {Cluster} cluster @returns {Gauge[]} */
export function gauges(cluster) {
  const nodes = answering(cluster);
  const sum = (/** @type {(node: Status) => number | null | undefined} */ part) => nodes.reduce((total, node) => total + (part(node) ?? 0), 0);
  const ofBudget = (/** @type {[string, string, string[]]} */ [title, service, names]) => {
    const meter = fullest(cluster, service, names);
    return meter ? gauge(title, meter.used, meter.limit, bytes) : [];
  };
  // The status counts replicas, not their bytes, so this assumes chunks of the average size.
  const chunkBytes = Math.max(0, ...nodes.map(({ files }) => (files?.chunks ? files.bytes / files.chunks : 0)));
  const stored = chunkBytes * sum(({ files }) => files?.replicas);
  const replicas = nodes.flatMap(({ redis }) => redis?.instances ?? []).filter(({ standby }) => !standby).sort((a, b) => a.memory_bytes - b.memory_bytes);
  const shards = [...new Map(replicas.map((replica) => [replica.chain, replica])).values()];
  const ofShards = (/** @type {"memory_bytes" | "maxmemory"} */ figure) => shards.reduce((total, shard) => total + shard[figure], 0);
  return [
    ...STORES.flatMap(ofBudget),
    ...gauge("Redis, other instances", ofShards("memory_bytes"), ofShards("maxmemory"), bytes),
    ...gauge("File data, all replicas", stored, stored + sum(({ files }) => files?.free_bytes), bytes),
    ...gauge("Job slots", sum(({ jobs }) => jobs?.busy_slots), sum(({ jobs }) => jobs?.slots), whole),
    ...ofBudget(["Memory of the fullest node", "node", ["memory"]]),
  ];
}

/** Each budget on the node where it is fullest, with the refusals of all nodes. @param {Cluster} cluster */
export function budgetRows(cluster) {
  const all = meters(cluster);
  const keyOf = (/** @type {Meter} */ { service, name }) => `${service} ${name}`;
  return [...new Set(all.map(keyOf))].sort().map((key) => {
    const same = all.filter((meter) => keyOf(meter) === key);
    const { service, name, id, unit, used, limit, share } = same[0];
    const amount = unit === "bytes" ? bytes : whole;
    const refusals = same.reduce((sum, meter) => sum + meter.refusals, 0);
    return { service: serviceTitle(service), name: name.replaceAll("_", " "), id, used: amount(used), limit: amount(limit), percent: Math.floor(100 * share), refusals };
  });
}
