// The list of instances, and the actions on them.

import { actionButton, buttons, copyable, flags, loader, numberOf } from "./actions.js";
import { byId, bytes, fillTable, make } from "./dom.js";
import { ask, path } from "./requests.js";

/**
 * @typedef {{ name: string, maxmemory: number, policy: string, durability: string, replicas: number, cluster: boolean, shards: unknown[], change: ?{ shards: number }, failure: ?string }} Instance
 * @typedef {import("./actions.js").Action} Action
 * @typedef {import("./actions.js").Values} Values
 */

const MIB = 2 ** 20;
const POLICIES = ["noeviction", "allkeys-lru", "allkeys-lfu", "allkeys-random", "volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"];

/** @param {Values} values */
function flagsOf({ mebibytes, policy, replicas, durability, shards }) {
  return flags({ maxmemory: mebibytes && `${mebibytes}MiB`, policy, replicas, durability, shards: shards === "0" ? "none" : shards });
}

/** @param {Values} values */
function optionsOf({ mebibytes, policy, replicas, durability, shards }) {
  return { maxmemory: mebibytes ? MIB * Number(mebibytes) : undefined, policy: policy || undefined, replicas: numberOf(replicas), durability, shards: numberOf(shards) };
}

/** @type {Action} */
const CREATE = {
  title: "Create a Redis instance",
  fields: [
    { name: "name", label: "Name" },
    { name: "mebibytes", label: "Memory in MiB", type: "number", optional: true, hint: "By default 256 for each shard, or less on a small cluster." },
    { name: "policy", label: "What to evict at that limit", choices: POLICIES },
    { name: "replicas", label: "Replicas", type: "number", optional: true, hint: "By default 3." },
    { name: "durability", label: "Durability", choices: ["always", "everysec", "memory"], hint: "It cannot be changed later." },
    { name: "shards", label: "Shards", type: "number", optional: true, hint: "With shards, the instance speaks Redis Cluster's protocol." },
  ],
  commands: (values) => [["quorate", "redis", "create", values.name || "NAME", ...flagsOf(values)]],
  async run(values) {
    const { password } = await ask("POST", path`/redis/instances/${values.name}`, optionsOf(values));
    return [password ? copyable("The password that selects the instance", password) : make("p", { text: `Give a user the grant redis@${values.name}. That user connects to any node's Redis port, with the name USER.${values.name} and the token as the password.` })];
  },
};

/** @param {Instance} instance */
function shardCount({ cluster, shards }) {
  return cluster ? shards.length : 0;
}

/** @param {Instance} instance */
function describeShards(instance) {
  const present = String(shardCount(instance) || "none");
  if (instance.change) return `${present}, changing to ${instance.change.shards || "none"}`;
  return instance.failure ? `${present}; the change failed: ${instance.failure}` : present;
}

/** @param {Instance} instance @returns {Action} */
function change(instance) {
  const { name, maxmemory, policy, replicas } = instance;
  /** @type {Values} */
  const old = { mebibytes: String(Math.round(maxmemory / MIB)), policy, replicas: String(replicas), shards: String(instance.change?.shards ?? shardCount(instance)) };
  const changed = (/** @type {Values} */ values) => Object.fromEntries(Object.entries(values).filter(([key, value]) => value !== old[key]));
  return {
    title: `Change ${name}`,
    text: policy === "noeviction" ? "With less memory than its keys take, the instance refuses writes." : "Less memory can evict keys at once.",
    fields: [
      { name: "mebibytes", label: "Memory in MiB", type: "number", value: old.mebibytes },
      { name: "policy", label: "What to evict at that limit", choices: POLICIES, value: policy },
      { name: "replicas", label: "Replicas", type: "number", value: old.replicas },
      { name: "shards", label: "Shards", type: "number", value: old.shards, least: 0, hint: "0 means none. The keys move while the instance serves, and the nodes need memory for the old and the new shards." },
    ],
    commands: (values) => [["quorate", "redis", "set", name, ...flagsOf(changed(values))]],
    run: async (values) => void await ask("PATCH", path`/redis/instances/${name}`, optionsOf(changed(values))),
  };
}

/** @param {Instance} instance @returns {Action} */
function remove({ name }) {
  return {
    title: `Delete ${name}`,
    text: "All keys of the instance are deleted for good, and the grants for it end.",
    destroys: true,
    confirmation: name,
    commands: () => [["quorate", "redis", "delete", name]],
    run: async () => void await ask("DELETE", path`/redis/instances/${name}`),
  };
}

/** @type {import("./actions.js").Columns<Instance>} */
const COLUMNS = [
  ["Instance", ({ name }) => make("b", { text: name }), "wide"],
  ["Memory", ({ maxmemory }) => bytes(maxmemory), "right"],
  ["Eviction", ({ policy }) => policy],
  ["Durability", ({ durability }) => durability],
  ["Replicas", ({ replicas }) => String(replicas), "right"],
  ["Shards", describeShards, "right"],
  ["", (instance) => buttons(actionButton("Change", "admin", change(instance)), ...(instance.name === "default" ? [] : [actionButton("Delete", "admin", remove(instance))])), "right"],
];

byId("redis-named-actions")?.replaceChildren(actionButton("Create instance", "admin", CREATE));

export const showInstances = loader("redis-named", "", () => ask("GET", "/redis/instances"), (all) => fillTable(byId("redis-named"), COLUMNS, all, "There is none."));
