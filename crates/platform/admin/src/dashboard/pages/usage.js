// The load of each user on each service, from two readings of all nodes' counters.

import { byId, bytes, fillTable, micros, say, whole } from "./dom.js";

/**
 * @typedef {{ service: string, user: string, clients: number, requests: number, errors: number, received_bytes: number,
 *   sent_bytes: number, durations: { counts: [number, number][] } }} Counters
 * @typedef {Record<string, { clock_ms: number, users: Counters[] } | null>} Reading
 * @typedef {{ service: string, user: string, clients: number, requests: number, errors: number, received_bytes: number,
 *   sent_bytes: number, durations: Map<number, number> }} Rates
 */

const RATES = /** @type {const} */ (["requests", "errors", "received_bytes", "sent_bytes"]);
/** @type {Reading} */
let before = {};

/** @param {Map<number, number>} durations The count of each bucket, by its upper bound. */
function p99(durations) {
  const buckets = [...durations].filter(([, count]) => count > 0).sort(([a], [b]) => a - b);
  let left = 0.99 * buckets.reduce((sum, [, count]) => sum + count, 0);
  const reached = buckets.find(([, count]) => (left -= count) <= 0);
  return reached ? micros(reached[0]) : "–";
}

/** @type {import("./actions.js").Columns<Rates>} */
const COLUMNS = [
  ["User", (it) => it.user || "–"],
  ["Service", (it) => it.service],
  ["Requests/s", (it) => whole(Math.round(it.requests)), "right"],
  ["Errors/s", (it) => whole(Math.round(it.errors)), "right"],
  ["In/s", (it) => bytes(Math.round(it.received_bytes)), "right"],
  ["Out/s", (it) => bytes(Math.round(it.sent_bytes)), "right"],
  ["p99", (it) => p99(it.durations), "right"],
  ["Clients", (it) => (it.service === "admin" ? "–" : whole(it.clients)), "right"],
];

/** @param {Counters} counters */
function keyOf({ service, user }) {
  return `${service} ${user}`;
}

/** @param {Reading} now */
function ratesOf(now) {
  /** @type {Map<string, Rates>} */
  const all = new Map();
  for (const [node, reading] of Object.entries(now)) {
    const seconds = ((reading?.clock_ms ?? 0) - (before[node]?.clock_ms ?? Infinity)) / 1000;
    const earlier = new Map(before[node]?.users.map((it) => [keyOf(it), it]));
    for (const counters of reading?.users ?? []) {
      const { service, user, clients } = counters;
      const sum = all.get(keyOf(counters)) ?? { service, user, clients: 0, requests: 0, errors: 0, received_bytes: 0, sent_bytes: 0, durations: new Map() };
      all.set(keyOf(counters), sum);
      sum.clients += clients;
      if (!(seconds > 0)) continue;
      const old = earlier.get(keyOf(counters));
      for (const name of RATES) sum[name] += Math.max(0, counters[name] - (old?.[name] ?? 0)) / seconds;
      const counted = new Map(old?.durations.counts);
      for (const [us, count] of counters.durations.counts) sum.durations.set(us, (sum.durations.get(us) ?? 0) + Math.max(0, count - (counted.get(us) ?? 0)));
    }
  }
  return [...all.values()].filter((it) => it.clients > 0 || it.requests > 0).sort((a, b) => b.requests - a.requests);
}

/** Reads the counters, and shows the rates since the last call. */
export async function refreshUsage() {
  const answer = await fetch("/usage").catch(() => null);
  /** @type {Reading} */
  const now = answer?.ok ? await answer.json() : {};
  const silent = Object.keys(now).filter((node) => !now[node]).map((node) => `n${node}`);
  fillTable(byId("usage"), COLUMNS, ratesOf(now), answer?.ok ? "No user is active." : "The node does not answer; retrying.");
  say(byId("usage-note"), silent.length ? `Without ${silent.join(", ")}, which did not answer.` : "");
  before = now;
}
