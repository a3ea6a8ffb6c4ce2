// Shows a user each grant, and how to use it.

import { quote } from "./actions.js";
import { byId, fillTable, make, say } from "./dom.js";
import { account, ask, path } from "./requests.js";

/**
 * @typedef {{ text: string, service: string, instance: string, scope: string }} Grant
 * @typedef {Record<string, { address: string }>} Ports
 */

/** @param {string} text @returns {Grant} */
function parse(text) {
  const [, service = "", instance = "", scope = ""] = text.match(/^(?:read:|write:)?([^@:]*)@?([^:]*):?(.*)$/s) ?? [];
  return { text, service, instance, scope };
}

/** @param {Grant} grant @param {string} user @param {(port: string) => string} addressOf */
function commandOf({ service, instance, scope }, user, addressOf) {
  const [, host = "HOST", port = "PORT"] = addressOf("redis").match(/^\[?(.*?)\]?:(\d+)$/) ?? [];
  /** @type {Record<string, string>} */
  const commands = {
    s3: `. ./s3.env && aws s3 ls ${quote(`s3://${scope}`)}`,
    redis: `redis-cli --tls --cacert ca.pem -h ${host} -p ${port} --user ${quote(`${user}.${instance || "default"}`)} ping`,
    etcd: `etcdctl get --keys-only --prefix -- ${quote(scope)}`,
    zookeeper: `quorate zk ls ${quote(scope || "/")}`,
    files: `quorate fs ls ${quote(scope || "/")}`,
    jobs: "quorate mr list",
    guests: "quorate guest list",
  };
  return commands[service] ?? "";
}

/** Links a grant to the place that it opens. @param {Grant} grant */
function linkOf({ text, service, scope }) {
  const [bucket, ...names] = scope.split("/");
  /** @type {Record<string, string>} */
  const pages = {
    s3: path`#s3/${bucket}/${names.join("/")}`, etcd: path`#keys/${scope}`, zookeeper: path`#znodes/${scope}`,
    files: `#files${scope.split("/").map(encodeURIComponent).join("/")}`, redis: "#redis", jobs: "#jobs",
  };
  const label = make("code", { text });
  return pages[service] ? make("a", { href: pages[service] }, label) : label;
}

export async function openPage() {
  const { name = "" } = await account();
  try {
    /** @type {[string[], { nodes: { ports?: Ports }[] }]} */
    const [grants, { nodes }] = await Promise.all([ask("GET", "/grants"), ask("GET", "/cluster")]);
    const addresses = (/** @type {string} */ port) => nodes.flatMap(({ ports }) => ports?.[port]?.address ?? []);
    const portOf = (/** @type {Grant} */ { service }) => ({ files: "webhdfs", zookeeper: "zookeeper_tls" })[service] ?? service;
    /** @type {import("./actions.js").Columns<Grant>} */
    const columns = [
      ["Grant", linkOf],
      ["Addresses", (grant) => make("span", { class: "mono", text: addresses(portOf(grant)).join(", ") })],
      ["Command", (grant) => make("code", { text: commandOf(grant, name, (port) => addresses(port)[0] ?? "") }), "wide"],
    ];
    fillTable(byId("access"), columns, grants.map(parse), "You have no grant.");
    say(byId("access-problem"), "");
  } catch (error) {
    say(byId("access-problem"), /** @type {Error} */ (error).message);
  }
}
