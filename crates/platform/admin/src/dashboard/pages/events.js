// Recent events. The nodes report elections and their start times, and the audit log says what operators did. Problems
// are recorded while the page is open. This module does no I/O.

import { serviceTitle } from "./members.js";
import { describe, hasSucceeded } from "./operations.js";

/** @typedef {{ at: number, kind: string, text: string }} Entry `at` is in Unix milliseconds, `kind` is a CSS class. */
/** @typedef {Entry & { many?: string, election?: { leader: number, service: string } }} Single Neighbours with the same `many` are folded. */
/** @typedef {{ id: number, unix_ms?: number, uptime_ms: number, groups: { name: string, reigns: number[][] }[] }} NodeStatus */
/** @typedef {{ kind: string, word: string, text: string }} Problem */

const EVENTS_MAX = 10;
/** The most events of the nodes to keep, before they are folded. */
const KEPT = 200;

/** Names each service's newest leader. @param {Single[]} events The newest first. */
function leadersOf(events) {
  const newest = new Map(events.flatMap(({ election }) => (election ? [/** @type {const} */ ([election.service, election.leader])] : [])).reverse());
  const servicesOf = (/** @type {number} */ id) => [...newest].filter(([, leader]) => leader === id).map(([service]) => service).sort();
  return [...new Set(newest.values())].sort((a, b) => a - b).map((id) => ` n${id} leads ${servicesOf(id).join(", ")}.`).join("");
}

/** @param {Single[]} events The newest first. @returns {Entry[]} */
function fold(events) {
  /** @type {Single[][]} */
  const runs = [];
  for (const event of events) {
    const run = runs.at(-1);
    if (event.many && run?.[0].many === event.many) run.push(event);
    else runs.push([event]);
  }
  return runs.map((run) => {
    const [{ at, kind, text, many = "" }] = run;
    return { at, kind, text: run.length > 1 ? many.replace("#", String(run.length)) + leadersOf(run) : text };
  });
}

export class Events {
  /** @type {Single[]} The newest first. */
  #ofNodes = [];
  /** @type {Single[]} */
  #ofOperators = [];
  /** @type {Map<string, number>} The term of the latest recorded election, by group. */
  #terms = new Map();
  /** @type {Map<number, number>} The latest uptime, by node. */
  #uptimes = new Map();
  /** @type {string[]} The labels of the current problems. */
  #problems = [];

  /** The newest first. */
  get recent() {
    return fold([...this.#ofNodes, ...this.#ofOperators].sort((a, b) => b.at - a.at)).slice(0, EVENTS_MAX);
  }

  /**
   * Records what has changed since the previous update.
   * @param {NodeStatus[]} nodes
   * @param {Problem[]} problems
   * @param {number} now
   */
  update(nodes, problems, now) {
    // The node that has run longest knows the earliest elections.
    for (const node of [...nodes].sort((a, b) => b.uptime_ms - a.uptime_ms)) this.#recordNode(node, now);
    for (const { kind, word, text } of problems) {
      if (!this.#problems.includes(word)) this.#ofNodes.push({ at: now, kind, text });
    }
    if (this.#problems.length && !problems.length) this.#ofNodes.push({ at: now, kind: "", text: "The cluster is healthy again." });
    this.#problems = problems.map(({ word }) => word);
    this.#ofNodes = this.#ofNodes.sort((a, b) => b.at - a.at).slice(0, KEPT);
  }

  /** @param {import("./operations.js").Line[]} lines The newest lines of the audit log. */
  setAudit(lines) {
    this.#ofOperators = lines.filter(hasSucceeded).flatMap(({ unix_ms: at, user, action }) => {
      const operation = describe(action);
      const who = user === "anybody" ? "A host" : user;
      return operation ? [{ at, kind: "", text: `${who} ${operation.text}.`, many: operation.many && `${who} ${operation.many}.` }] : [];
    });
  }

  /**
   * @param {NodeStatus} node
   * @param {number} now
   */
  #recordNode({ id, unix_ms: clock, uptime_ms: uptime, groups }, now) {
    if (uptime < (this.#uptimes.get(id) ?? Infinity)) this.#ofNodes.push({ at: (clock || now) - uptime, kind: "", text: `n${id} started.` });
    this.#uptimes.set(id, uptime);
    for (const { name, reigns } of groups) {
      for (const [term, leader, at] of reigns) {
        if (term <= (this.#terms.get(name) ?? 0)) continue;
        this.#terms.set(name, term);
        const service = serviceTitle(name);
        this.#ofNodes.push({ at, kind: "", text: `n${leader} became leader of ${service} in term ${term}.`, many: "# elections.", election: { leader, service } });
      }
    }
  }
}
