// BullMQ adds jobs to queues in several slots until a line arrives. Each job must run once. See ../../test_clients.py.

const assert = require("node:assert/strict");
const { once } = require("node:events");
const { setTimeout } = require("node:timers/promises");
const { Queue, Worker } = require("bullmq");
const { Cluster } = require("ioredis");

const NAMES = ["{mail}", "{images}", "{reports}", "{bills}"];

// The options of a URL would apply to the first node only.
function connect() {
  const url = new URL(process.argv[2]);
  const redisOptions = { username: url.username, password: url.password, tls: {}, maxRetriesPerRequest: null };
  return new Cluster([{ host: url.hostname, port: Number(url.port) }], { redisOptions });
}

async function main() {
  const connection = connect();
  /** @type {number[]} */
  const done = [];
  const queues = NAMES.map((name) => new Queue(name, { connection }));
  const workers = NAMES.map((name) => new Worker(name, async (job) => done.push(job.data), { connection, removeOnComplete: { count: 10 } }));
  workers.forEach((worker) => worker.on("error", assert.fail));
  await Promise.all(workers.map((worker) => worker.waitUntilReady()));

  const input = { hasLine: false };
  once(process.stdin, "data").then(() => (input.hasLine = true));
  console.log("ready");
  let added = 0;
  for (; !input.hasLine; added++) {
    await queues[added % queues.length].add("job", added, { delay: added % 5 ? 0 : 200 });
    await setTimeout(20);
  }
  while (done.length < added) await setTimeout(100);
  assert.deepEqual(done.sort((a, b) => a - b), [...Array(added).keys()]);
  console.log(`BullMQ: ${added} jobs`);
  await Promise.all([...workers, ...queues].map((it) => it.close()));
  connection.disconnect();
}

main();
