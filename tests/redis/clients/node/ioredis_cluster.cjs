// ioredis' cluster client. See ../../test_clients.py.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { setTimeout } = require("node:timers/promises");
const { Cluster } = require("ioredis");

const KEYS = Array.from({ length: 100 }, (_, number) => `ioredis:${number}`);

// The options of a URL would apply to the first node only.
function connect() {
  const url = new URL(process.argv[2]);
  const redisOptions = { username: url.username, password: url.password, tls: url.protocol === "rediss:" ? {} : undefined };
  return new Cluster([{ host: url.hostname, port: Number(url.port) }], { redisOptions });
}

/**
 * @param {Cluster} cluster
 * @param {string} value
 */
async function job(cluster, value) {
  await Promise.all(KEYS.map((key) => cluster.set(key, value)));
  assert.deepEqual(await Promise.all(KEYS.map((key) => cluster.get(key))), KEYS.map(() => value));
  const pages = await Promise.all(cluster.nodes("master").map((node) => node.scanStream({ match: "ioredis:*" }).toArray()));
  assert.deepEqual(pages.flat(2).sort(), [...KEYS].sort());

  const [first, second] = [`{ioredis}${value}:1`, `{ioredis}${value}:2`];
  assert.deepEqual(await cluster.multi().incr(first).incrby(second, 2).exec(), [[null, 1], [null, 2]]);
  assert.deepEqual(await cluster.pipeline().mget(first, second).exec(), [[null, ["1", "2"]]]);
  await assert.rejects(cluster.mget(KEYS), /CROSSSLOT/);
  for (const key of KEYS.slice(0, 20)) assert.equal(await cluster.eval("return redis.call('GET', KEYS[1])", 1, key), value);

  await cluster.subscribe(first);
  const [message] = await Promise.all([once(cluster, "message"), cluster.publish(first, "plain")]);
  assert.deepEqual(message, [first, "plain"]);
}

async function main() {
  const cluster = connect();
  await job(cluster, "before");
  console.log("ready");
  await once(process.stdin, "data");
  let errors = 0;
  for (const key of KEYS) {
    let value;
    while (value === undefined) {
      try {
        value = await cluster.get(key);
      } catch (error) {
        console.error(`ioredis: ${error}`);
        errors += 1;
        await setTimeout(100);
      }
    }
    assert.equal(value, "before");
  }
  await job(cluster, "after");
  console.log(errors);
  process.exit(0);
}

main();
