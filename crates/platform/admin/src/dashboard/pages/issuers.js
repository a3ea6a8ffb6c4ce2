// The OpenID issuers on the Users page, and the actions on a user's trust rules and sessions.

import { actionButton, flags, linesOf, loader, requireUsers } from "./actions.js";
import { byId, date, fillTable, make } from "./dom.js";
import { ask, path } from "./requests.js";

/**
 * @typedef {{ name: string, url: string, audience: string, keys: unknown[], fetched_unix_s: number | null }} Issuer
 * @typedef {{ issuer: string, claims: Record<string, string> }} Rule
 * @typedef {import("./actions.js").Action} Action
 */

/** @param {Rule} rule */
function wordsOf({ issuer, claims }) {
  return [issuer, ...Object.entries(claims).map(([name, value]) => `${name}=${value}`)];
}

/** @param {Rule} rule */
export function describeRule(rule) {
  return wordsOf(rule).join(" ");
}

/** @param {string[]} lines */
function claimsOf(lines) {
  const pairs = lines.map((line) => line.match(/^([^=]+)=(.*)$/s)?.slice(1) ?? []);
  if (pairs.some((pair) => !pair.length)) throw new Error("Write each claim as CLAIM=VALUE.");
  const claims = Object.fromEntries(pairs);
  if (Object.keys(claims).length < pairs.length) throw new Error("A claim is named twice. Add a rule for each value.");
  return claims;
}

/** @param {string} name @returns {Action} */
export function trust(name) {
  return {
    title: `Let ${name} trust an issuer`,
    text: "Whoever has a token of the issuer with all these claims gets a session with the user's grants.",
    fields: [{ name: "issuer", label: "Issuer" }, { name: "claims", label: "Claims, one on each line", type: "lines", hint: "For example email=ann@example.com." }],
    commands: ({ issuer, claims }) => [["quorate", "user", "trust", name, issuer || "ISSUER", ...linesOf(claims)]],
    run: async ({ issuer, claims }) => void await ask("POST", path`/users/${name}/trust`, { issuer, claims: claimsOf(linesOf(claims)) }),
  };
}

/** @param {string} name @param {Rule[]} rules @returns {Action} */
export function distrust(name, rules) {
  const choices = rules.map((rule, at) => `${at + 1}: ${describeRule(rule)}`);
  const chosen = (/** @type {string} */ choice) => rules[parseInt(choice, 10) - 1];
  return {
    title: `Remove a trust rule of ${name}`,
    text: "The sessions that it has given end.",
    destroys: true,
    fields: [{ name: "rule", label: "Rule", choices }],
    commands: ({ rule }) => [["quorate", "user", "distrust", name, ...wordsOf(chosen(rule))]],
    async run({ rule }) {
      const { issuer, claims } = chosen(rule);
      await ask("POST", path`/users/${name}/distrust`, { issuer, claims });
    },
  };
}

/** @param {string} name @returns {Action} */
export function logOut(name) {
  return {
    title: `End the sessions of ${name}`,
    text: "Their connections close. The user's stored credentials stay valid.",
    destroys: true,
    commands: () => [["quorate", "user", "logout", name]],
    run: async () => void await ask("POST", path`/users/${name}/logout`),
  };
}

/** @type {Action} */
const ADD = {
  title: "Add an issuer",
  text: "If the name is in use, this replaces that issuer's options and keys.",
  fields: [
    { name: "name", label: "Name" },
    { name: "url", label: "URL", hint: "Exactly as its tokens have it in “iss”." },
    { name: "audience", label: "Audience", optional: true, hint: "For “quorate login”, this is the client's id. By default it is one that only this cluster has." },
    { name: "ca", label: "The CA of its certificate (PEM)", type: "lines", optional: true },
    { name: "jwks", label: "Its keys (JWKS), if the nodes cannot fetch them", type: "lines", optional: true },
  ],
  commands: ({ name, url, audience, ca, jwks }) => [[
    "quorate", "issuer", "add", name || "NAME", url || "URL", ...flags({ audience, ca: ca && "CA_FILE", jwks: jwks && "JWKS_FILE" }),
  ]],
  run: async ({ name, url, audience, ca, jwks }) => void await ask("PUT", path`/issuers/${name}`, { url, audience: audience || null, ca: ca || null, jwks: jwks || null }),
};

/** @param {Issuer} issuer @returns {Action} */
function remove({ name }) {
  return {
    title: `Remove the issuer ${name}`,
    text: "This removes the trust rules that name it, and ends their sessions.",
    destroys: true,
    confirmation: name,
    commands: () => [["quorate", "issuer", "remove", name]],
    run: async () => void await ask("DELETE", path`/issuers/${name}`),
  };
}

/** @type {import("./actions.js").Columns<Issuer>} */
const COLUMNS = [
  ["Issuer", ({ name }) => make("b", { text: name })],
  ["URL", ({ url }) => url, "wide"],
  ["Audience", ({ audience }) => make("code", { text: audience })],
  ["Keys", ({ keys, fetched_unix_s: at }) => `${keys.length}, ${at ? `fetched ${date(1000 * at)}` : "from a file"}`],
  ["", (issuer) => actionButton("Remove", "admin", remove(issuer)), "right"],
];

byId("issuers-actions")?.replaceChildren(actionButton("Add issuer", "admin", ADD));

export const showIssuers = loader("issuers", "admin",
  () => requireUsers("issuers").then(() => ask("GET", "/sessions/issuers")),
  (all) => fillTable(byId("issuers"), COLUMNS, all, "There is none."));
