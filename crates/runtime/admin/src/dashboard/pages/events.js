// Recent events. The nodes report elections and their start times; problems are recorded while the
// page is open. This module does no I/O.

import { serviceTitle } from "./members.js";

/** @typedef {{ at: number, kind: string, text: string }} Entry `at` is in Unix milliseconds, `kind` is a CSS class. */
/** @typedef {{ id: number, unix_ms?: number, uptime_ms: number, groups: { name: string, reigns: number[][] }[] }} NodeStatus */
/** @typedef {{ kind: string, word: string, text: string }} Problem */

const EVENTS_MAX = 10;

export class Events {
  /** @type {Entry[]} The newest first. */
  recent = [];
  /** @type {Map<string, number>} The term of the latest recorded election, by group. */
  #terms = new Map();
  /** @type {Map<number, number>} The latest uptime, by node. */
  #uptimes = new Map();
  /** @type {string[]} The labels of the current problems. */
  #problems = [];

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
      if (!this.#problems.includes(word)) this.recent.push({ at: now, kind, text });
    }
    if (this.#problems.length && !problems.length) this.recent.push({ at: now, kind: "", text: "The cluster is healthy again." });
    this.#problems = problems.map(({ word }) => word);
    this.recent = this.recent.sort((a, b) => b.at - a.at).slice(0, EVENTS_MAX);
  }

  /**
   * @param {NodeStatus} node
   * @param {number} now
   */
  #recordNode({ id, unix_ms: clock, uptime_ms: uptime, groups }, now) {
    if (uptime < (this.#uptimes.get(id) ?? Infinity)) this.recent.push({ at: (clock || now) - uptime, kind: "", text: `n${id} started.` });
    this.#uptimes.set(id, uptime);
    for (const { name, reigns } of groups) {
      for (const [term, leader, at] of reigns) {
        if (term <= (this.#terms.get(name) ?? 0)) continue;
        this.#terms.set(name, term);
        this.recent.push({ at, kind: "", text: `n${leader} became leader of ${serviceTitle(name)} in term ${term}.` });
      }
    }
  }
}
