// An overview of all services. Services that need attention are listed first. Each service's page
// module says how it is used, and the findings say what is wrong with it.

import { make } from "./dom.js";
import { troubles } from "./health.js";
import { leading, membersOf } from "./members.js";

/** The states of a service from worst to best, each with its colour. */
const TONES = { failing: "bad", degraded: "warn", busy: "good", healthy: "good", unused: "", off: "" };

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
 * The worst finding about a service, or else its own summary. Without a majority, no service that is on can commit.
 * @param {string} service
 * @param {object} cluster
 * @param {Summary} own
 * @returns {Summary}
 */
export function withFindings(service, cluster, own) {
  const worst = troubles(cluster).find(({ name, services }) => name === "no_majority" || services.includes(service));
  if (!worst || worst.kind === "advice" || own.state === "off") return own;
  if (worst.kind === "bad") return { state: "failing", text: worst.text, next: worst.next };
  return own.state === "unused" ? own : { state: "degraded", text: worst.text, next: worst.next };
}

/** @param {Source[]} sources @param {object} cluster @returns {Service[]} */
export function summarizeAll(sources, cluster) {
  const states = Object.keys(TONES);
  // Healthy services keep their positions, so that the cards do not jump as load comes and goes.
  const rank = (/** @type {Service} */ { state }) => Math.min(states.indexOf(state), states.indexOf("busy"));
  return sources.map(({ summarize, ...source }) => ({ ...source, ...summarize(cluster) })).sort((a, b) => rank(a) - rank(b));
}

/**
 * The summary of a service that is one Raft group. `text` describes its data.
 * @param {object} cluster
 * @param {string} name
 * @param {string} text
 * @returns {Summary}
 */
export function summarizeGroup(cluster, name, text) {
  const members = membersOf(cluster, name);
  if (members.every(({ group }) => !group)) return { state: "off", text: "It is off in the configuration." };
  const group = leading(members)?.group;
  return { state: group && group.last > group.applied ? "busy" : "healthy", text };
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
