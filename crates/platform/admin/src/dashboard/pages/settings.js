// The Settings page: the values that all nodes share.

import { actionButton, buttons, loader } from "./actions.js";
import { byId, fillTable, make } from "./dom.js";
import { ask } from "./requests.js";

/**
 * @typedef {{ key: string, value: unknown, source: string, at_once: boolean, in_use: boolean }} Setting
 * @typedef {import("./actions.js").Action} Action
 */

/** The node takes up a value just after it has answered. */
const TAKE_UP_MS = 1000;
const filter = /** @type {HTMLInputElement} */ (byId("settings-filter"));
/** @type {Setting[]} */
let settings = [];
let nodes = Infinity;

/** @param {string} key @param {number} count */
function warningOf(key, count) {
  if (key === "files.replication" && count > nodes) return `The cluster has ${nodes} of the ${count} nodes that this needs, so new files would lack replicas.`;
  if (key !== "voters") return "";
  if (count === 1 || count === 2) return "With fewer than three voters, the cluster stops whenever one of them is down.";
  if (count > nodes) return `The cluster has only ${nodes} of these ${count} nodes.`;
  return count > 0 && count % 2 === 0 ? `${count} voters survive no more failures than ${count - 1}.` : "";
}

/** @param {Setting} setting */
function whenItApplies({ at_once: atOnce }) {
  return atOnce ? "The nodes take up the change at once." : "The change applies after “quorate restart”.";
}

/** @param {string} key @param {string | null} value */
async function store(key, value) {
  await ask("POST", "/config?text", { [key]: value });
  setTimeout(openPage, TAKE_UP_MS);
}

/** @param {Setting} setting @returns {Action} */
function change(setting) {
  return {
    title: `Set ${setting.key}`,
    text: `The value overrides the nodes' files. ${whenItApplies(setting)}`,
    fields: [{ name: "value", label: "Value", value: String(setting.value ?? ""), hint: "Sizes and durations take a unit, as in 512MiB or 7d." }],
    warning: ({ value }) => warningOf(setting.key, Number(value)),
    commands: ({ value }) => [["quorate", "config", "set", setting.key, value]],
    run: ({ value }) => store(setting.key, value),
  };
}

/** @param {Setting} setting @returns {Action} */
function unset(setting) {
  return {
    title: `Unset ${setting.key}`,
    text: `The nodes' files or the default apply again. ${whenItApplies(setting)}`,
    commands: () => [["quorate", "config", "unset", setting.key]],
    run: () => store(setting.key, null),
  };
}

/** @type {import("./actions.js").Columns<Setting>} */
const COLUMNS = [
  ["Key", ({ key }) => make("code", { text: key })],
  ["Value", ({ value }) => String(value ?? "none"), "right"],
  ["Source", ({ source }) => make(source === "cluster" ? "b" : "span", { text: source })],
  ["A change applies", ({ at_once: atOnce, in_use: inUse }) => (
    make("span", {}, atOnce ? "at once " : "at a restart ", inUse ? null : make("span", { class: "pill warn", text: "not in use on this node" }))), "wide"],
  ["", (setting) => buttons(setting.source === "cluster" && actionButton("Unset", "admin", unset(setting)), actionButton("Set", "admin", change(setting))), "right"],
];

function show() {
  fillTable(byId("settings"), COLUMNS, settings.filter(({ key }) => key.includes(filter.value.trim())), "No key matches.");
}

filter.addEventListener("input", show);

/** @param {{ members: object, workers?: object }} cluster */
export function updatePage({ members, workers = {} }) {
  nodes = Object.keys({ ...members, ...workers }).length;
}

export const openPage = loader("settings", "status", () => ask("GET", "/dashboard/settings"), (all) => {
  settings = all;
  show();
});
