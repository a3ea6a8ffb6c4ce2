// The Users page: users, their grants and their further S3 keys.

import { actionButton, buttons, copyable, flags, linesOf, loader, numberOf, requireUsers } from "./actions.js";
import { byId, date, fillTable, make } from "./dom.js";
import { describeRule, distrust, logOut, showIssuers, trust } from "./issuers.js";
import { ask, path } from "./requests.js";

/**
 * @typedef {{ name: string, grants: string[], access_keys: string[], credentials: { expires_unix_s: number }[], ends_unix_s?: Record<string, number>,
 *   trust?: import("./issuers.js").Rule[] }} User
 * @typedef {import("./actions.js").Action} Action
 */

/** @type {import("./actions.js").Field} */
const GRANTS = {
  name: "grants", label: "Grants, one on each line", type: "lines",
  hint: "For example s3:photos, read:etcd:/shop/, redis@cache, files:/data, zookeeper:/app, jobs, status, backup, members or admin.",
};
const ONCE = "The secrets are shown only once.";

/** @param {string} name @param {string} text */
function fileLink(name, text) {
  return make("a", { download: name, href: URL.createObjectURL(new Blob([text], { type: "application/octet-stream" })), text: name });
}

/** @param {{ access_key: string, secret_key: string }} key */
function showKey(key) {
  return copyable("S3 key", `export AWS_ACCESS_KEY_ID=${key.access_key}\nexport AWS_SECRET_ACCESS_KEY=${key.secret_key}`);
}

/** @param {{ warning?: string }} answer */
function warningsOf({ warning }) {
  return warning ? [make("p", { class: "warning", text: warning })] : [];
}

/** Keeps a dialog open only for a warning. @param {{ warning?: string }} answer */
function resultOf(answer) {
  return answer.warning ? warningsOf(answer) : undefined;
}

/** @type {Action} */
const ADD = {
  title: "Add a user",
  fields: [
    { name: "name", label: "Name" }, { ...GRANTS, optional: true }, { name: "days", label: "Days until the certificate expires", type: "number", value: "365" },
    { name: "inherit", label: "Inherit the home, files and jobs of a removed user of this name", type: "checkbox" },
  ],
  commands: ({ name, grants, days, inherit }) => [[
    "quorate", "user", "add", name || "NAME", ...linesOf(grants).flatMap((grant) => flags({ grant })), ...flags({ lifetime: days && `${days}d` }), ...(inherit ? ["--inherit"] : []),
  ]],
  async run({ name, grants, days, inherit }) {
    const answer = await ask("POST", path`/users/${name}` + (inherit ? "?inherit=true" : ""), { grants: linesOf(grants), days: numberOf(days) });
    const { secrets } = answer;
    return [
      ...warningsOf(answer),
      make("p", { text: `${name} was added. ${ONCE} “quorate user rotate ${name}” replaces them, and writes a whole folder for the user's clients.` }),
      copyable("Token, which is also the password for Redis", secrets.token),
      showKey(secrets),
      make("p", { class: "bar" }, "For TLS:", fileLink("ca.pem", secrets.ca), fileLink("user.pem", secrets.certificate), fileLink("user.key", secrets.key)),
    ];
  },
};

/** @param {User} user @returns {Action} */
function grant({ name }) {
  return {
    title: `Give ${name} further grants`,
    fields: [GRANTS],
    commands: ({ grants }) => [["quorate", "user", "grant", name, ...linesOf(grants)]],
    run: async ({ grants }) => resultOf(await ask("POST", path`/users/${name}/grant`, { grants: linesOf(grants) })),
  };
}

/** @param {User} user @returns {Action} */
function revoke({ name, grants }) {
  return {
    title: `Take a grant from ${name}`,
    text: "Connections that rely on the grant are closed. A service without a scope stands for all its scopes and modes.",
    destroys: true,
    fields: [{ name: "grant", label: "Grant", choices: grants }],
    commands: (values) => [["quorate", "user", "revoke", name, values.grant]],
    run: async (values) => resultOf(await ask("POST", path`/users/${name}/revoke`, { grants: [values.grant] })),
  };
}

/** @param {User} user @returns {Action} */
function addKey({ name }) {
  return {
    title: `Add an S3 key for ${name}`,
    text: "The key has the user's grants.",
    commands: () => [["quorate", "user", "key", "add", name]],
    run: async () => [make("p", { text: ONCE }), showKey(await ask("POST", path`/users/${name}/keys`))],
  };
}

/** @param {User} user @returns {Action} */
function endKey({ name, access_keys: keys }) {
  return {
    title: `End an S3 key of ${name}`,
    text: "Clients and links that use the key stop working.",
    destroys: true,
    fields: [{ name: "key", label: "Key", choices: keys }],
    commands: ({ key }) => [["quorate", "user", "key", "remove", name, key]],
    run: async ({ key }) => void await ask("DELETE", path`/users/${name}/keys/${key}`),
  };
}

/** @param {User} user @returns {Action} */
function remove({ name }) {
  return {
    title: `Remove ${name}`,
    text: "This ends the user's credentials, connections and jobs. The user's data stays.",
    destroys: true,
    confirmation: name,
    commands: () => [["quorate", "user", "remove", name]],
    run: async () => resultOf(await ask("DELETE", path`/users/${name}`)),
  };
}

/** @type {import("./actions.js").Columns<User>} */
const COLUMNS = [
  ["User", ({ name }) => make("b", { text: name })],
  ["Grants and trust rules", ({ grants, trust: rules = [] }) => make("span", { class: "bar" },
    ...[...grants, ...rules.map((rule) => `trusts ${describeRule(rule)}`)].map((text) => make("span", { class: "chip mono", text }))), "wide"],
  ["Further S3 keys", ({ access_keys: keys }) => String(keys.length || "–"), "right"],
  ["Next expiry", ({ credentials, ends_unix_s: ends = {} }) => date(1000 * Math.min(Math.max(...credentials.map((it) => it.expires_unix_s)), ...Object.values(ends)))],
  ["", (user) => buttons(
    actionButton("Grant", "admin", grant(user)), user.grants.length > 0 && actionButton("Revoke", "admin", revoke(user)),
    actionButton("Add key", "admin", addKey(user)), user.access_keys.length > 0 && actionButton("End key", "admin", endKey(user)),
    actionButton("Trust", "admin", trust(user.name)), user.trust && actionButton("Distrust", "admin", distrust(user.name, user.trust)),
    actionButton("End sessions", "admin", logOut(user.name)), actionButton("Remove", "admin", remove(user))), "right"],
];

byId("users-actions")?.replaceChildren(actionButton("Add user", "admin", ADD));

const showUsers = loader("users", "admin",
  () => requireUsers("users").then(() => ask("GET", "/users")),
  (users) => fillTable(byId("users"), COLUMNS, users, "There is none."));

export function openPage() {
  showUsers();
  showIssuers();
}
