// node-redis with client-side caching. See ../../test_clients.py.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { setTimeout } = require("node:timers/promises");
const { createSentinel } = require("redis");

/** @param {() => Promise<boolean>} condition */
async function eventually(condition) {
  for (let tries = 0; tries < 600; tries++) {
    if (await condition().catch((error) => console.error(error.message))) return;
    await setTimeout(100);
  }
  assert.fail("the condition never held");
}

async function main() {
  const sentinelRootNodes = process.argv.slice(2).map((it) => ({ host: it.split(":")[0], port: Number(it.split(":")[1]) }));
  const options = { name: "mymaster", sentinelRootNodes, RESP: /** @type {const} */ (3) };
  const clients = [createSentinel({ ...options, clientSideCache: {} }), createSentinel(options)];
  await Promise.all(clients.map((client) => client.on("error", () => {}).connect()));
  const [cached, writer] = clients;

  /** @param {string} expected */
  async function job(expected) {
    await eventually(async () => (await cached.get("shared")) === expected);
    await eventually(async () => (await writer.set("own", "old")) === "OK");
    await eventually(async () => (await cached.get("own")) === "old");
    assert.ok(cached.clientSideCache?.size());
    await writer.set("own", "new");
    await eventually(async () => (await cached.get("own")) === "new");
  }

  await job("before");
  console.log("ready");
  await once(process.stdin, "data");
  await job("after");
  process.exit(0);
}

main();
