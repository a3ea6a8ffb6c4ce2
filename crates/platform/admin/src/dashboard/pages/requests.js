// Sends requests to the admin port in the user's name, and knows the user's grants.

import { rights } from "./edits.js";
import { fetchWithKey } from "./session.js";

/** The event on `window` after an action, upon which pages load their data again. */
export const ACTED = "quorate-acted";

/** @typedef {{ name?: string, grants?: string[], has_users?: boolean, data?: boolean }} Account */

/** A request that has failed. The status is 0 if there was no answer. */
export class Failure extends Error {
  /** @param {number} status @param {string} message */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** @returns {Promise<Account>} */
export function account() {
  return rights();
}

/** Whether the user has a grant for this service or task, in any mode or scope. The node decides. @param {Account} user @param {string} name */
export function hasGrant({ grants = [] }, name) {
  return grants.some((grant) => ["admin", name].includes(grant.replace(/^(read|write):/, "").split(/[:@]/)[0]));
}

/** The parts of a service that the user may read. It is empty if no grant limits the user to a part. @param {Account} user @param {string} service */
export function scopesOf({ grants = [] }, service) {
  const readable = grants.map((grant) => grant.replace(/^read:/, ""));
  if (readable.includes("admin") || readable.includes(service)) return [];
  return [...new Set(readable.flatMap((grant) => (grant.startsWith(`${service}:`) ? grant.slice(service.length + 1) : [])))];
}

/** The admin port's errors are JSON, and those of S3 are XML. @param {Response} answer */
async function causeOf(answer) {
  if (answer.status === 401) return "The session has ended. Log in again.";
  const text = await answer.text();
  if (text.startsWith("{")) return JSON.parse(text).error ?? text;
  const message = text.startsWith("<") && new DOMParser().parseFromString(text, "text/xml").querySelector("Message")?.textContent;
  return message || text || ({ 403: "Access Denied", 404: "It does not exist." }[answer.status] ?? `The node has answered with status ${answer.status}.`);
}

/** Returns a successful response, or throws a `Failure`. @param {string} method @param {string} path @param {BodyInit} [body] @param {Record<string, string>} [headers] */
export async function send(method, path, body, headers = {}) {
  const answer = await fetchWithKey(path, { method, body, headers }).catch(() => {
    throw new Failure(0, method === "GET" ? "The node does not answer." : "The node did not answer, so the outcome is unknown: check before you try again.");
  });
  if (!answer.ok) throw new Failure(answer.status, await causeOf(answer));
  return answer;
}

/** Like `send`, with JSON in both directions. @param {string} method @param {string} path @param {unknown} [body] @returns {Promise<any>} */
export async function ask(method, path, body) {
  return (await send(method, path, body === undefined ? undefined : JSON.stringify(body))).json();
}

/** Builds a path in which each inserted value is one segment: path`/users/${name}`. @param {TemplateStringsArray} parts @param {(string | number)[]} values */
export function path(parts, ...values) {
  return String.raw({ raw: parts }, ...values.map(encodeURIComponent));
}
