// An overview of all services. Services that need attention are listed first. Each service's page
// module supplies its summary.

import { make } from "./dom.js";
import { troubles } from "./health.js";
import { leading, membersOf, serviceTitle, troubleOf } from "./members.js";

/** The states of a service from worst to best, each with its colour. */
const TONES = { failing: "bad", degraded: "warn", repairing: "warn", busy: "good", healthy: "good", unused: "", off: "" };

/**
 * @typedef {{ state: keyof TONES, text: string, next?: string }} Summary `next` says what to do.
 * @typedef {Summary & { title: string, href: string }} Service
 * @typedef {{ title: string, href: string, summarize: (cluster: object) => Summary }} Source
 */

/** @param {HTMLAnchorElement[]} links @returns {Promise<Source[]>} */
export function loadServices(links) {
  return Promise.all(links.flatMap(({ dataset: { script }, text, hash }) => (script
    ? [import(script).then(({ summarize }) => ({ title: text, href: hash, summarize }))]
    : [])));
}

/**
 * The summary of a service whose writes fail on some node, which overrides the service's own.
 * @param {string} title
 * @param {{ nodes?: { id: number, writes?: { service: string, refused?: string }[] }[] }} cluster
 * @returns {Summary | undefined}
 */
function failingWrites(title, { nodes = [] }) {
  const refusals = nodes.flatMap(({ id, writes = [] }) => writes.flatMap(({ service, refused }) => (refused && service === title.toLowerCase() ? [{ id, refused }] : [])));
  if (!refusals.length) return undefined;
  const causes = [...new Set(refusals.map(({ refused }) => refused))].map((cause) => (
    `Writes fail on ${refusals.filter(({ refused }) => refused === cause).map(({ id }) => `n${id}`).join(", ")}: ${cause}.`));
  return { state: "failing", text: causes.join(" ") };
}

/**
 * The summary of a service whose replicas have failed or stalled, which overrides the service's own.
 * @param {string} title
 * @param {{ nodes?: { id: number, groups?: { name: string, stalled_ms?: number, outage?: { kind: string } }[] }[] }} cluster
 * @returns {Summary | undefined}
 */
function failedReplicas(title, { nodes = [] }) {
  const failed = nodes.flatMap(({ id, groups = [] }) => groups.filter((group) => troubleOf(group) && serviceTitle(group.name) === title).map((group) => ({ id, trouble: troubleOf(group) })));
  if (!failed.length) return undefined;
  if (failed.some(({ trouble }) => trouble === "parked")) return { state: "failing", text: "It is parked: its replicas cannot apply an entry." };
  return { state: failed.length * 2 < nodes.length ? "repairing" : "failing", text: `It is ${failed.map(({ id, trouble }) => `${trouble} on n${id}`).join(", ")}.` };
}

/** Without a majority, no service that is on can commit. @param {Summary} own @param {Parameters<troubles>[0]} cluster @returns {Summary} */
function withMajority(own, cluster) {
  const isLost = own.state !== "off" && troubles(cluster).some(({ name }) => name === "no_majority");
  return isLost ? { state: "failing", text: "The voters have no majority." } : own;
}

/** @param {Source[]} sources @param {object} cluster @returns {Service[]} */
export function summarizeAll(sources, cluster) {
  const states = Object.keys(TONES);
  // Healthy services keep their positions, so that the cards do not jump as load comes and goes.
  const rank = (/** @type {Service} */ { state }) => Math.min(states.indexOf(state), states.indexOf("busy"));
  return sources.map(({ summarize, ...source }) => ({ ...source, ...(failedReplicas(source.title, cluster) ?? failingWrites(source.title, cluster) ?? withMajority(summarize(cluster), cluster)) })).sort((a, b) => rank(a) - rank(b));
}

/**
 * The summary of a service that is one Raft group. `text` describes its data.
 * @param {object} cluster
 * @param {string} name
 * @param {(node: { serving?: boolean, kv?: { serving: boolean } }) => boolean | undefined} serves
 * @param {string} text
 * @returns {Summary}
 */
export function summarizeGroup(cluster, name, serves, text) {
  const members = membersOf(cluster, name);
  const leader = leading(members);
  if (members.every(({ group }) => !group)) return { state: "off", text: "It is off in the configuration." };
  if (!leader) return { state: "failing", text: "There is no leader." };
  if ((leader.node.room ?? "enough") !== "enough") return { state: "failing", text: "The leader's disk is full." };
  const serving = `${members.filter(({ node }) => node && serves(node)).length} of ${members.length} replicas serve.`;
  if (members.some(({ node }) => !node)) return { state: "degraded", text: serving };
  if (members.some(({ node, group }) => !serves(node) || group?.missing)) return { state: "repairing", text: serving };
  return { state: leader.group.commit > leader.group.applied || leader.group.last > leader.group.commit ? "busy" : "healthy", text };
}

/** Redraws only on change, and keeps the keyboard focus. @param {HTMLElement} place @param {Service[]} services */
export function showServices(place, services) {
  const shown = JSON.stringify(services);
  if (place.dataset.shown === shown) return;
  place.dataset.shown = shown;
  const focused = place.querySelector(":focus")?.getAttribute("href");
  const cards = services.map(({ title, href, state, text, next }) => make("a", { class: "card", href, title: next },
    make("b", { text: title }), make("span", { class: `pill ${TONES[state]}`, text: state }), make("span", { class: "soft", text })));
  place.replaceChildren(...cards);
  cards.find((card) => card.hash === focused)?.focus();
}
