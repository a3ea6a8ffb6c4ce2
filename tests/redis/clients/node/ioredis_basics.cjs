// ioredis: binary values, a pipeline, an aborted transaction, a script, a scan, a blocking pop and Pub/Sub.

const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { once } = require("node:events");
const { Redis } = require("ioredis");

async function main() {
  const prefix = `ioredis-${randomUUID()}:`;
  const redis = new Redis({ host: process.argv[2], port: Number(process.argv[3]), keyPrefix: prefix });
  const other = redis.duplicate();

  const bytes = Buffer.from([0, 13, 10, 255]);
  await redis.set("bytes", bytes, "EX", 600);
  assert.deepEqual(await other.getBuffer("bytes"), bytes);

  const replies = await redis.pipeline().hset("hash", { a: 1 }).hincrby("hash", "a", 2).hgetall("hash").exec();
  assert.deepEqual(replies, [[null, 1], [null, 3], [null, { a: "3" }]]);

  await redis.watch("counter");
  await other.incr("counter");
  assert.equal(await redis.multi().incr("counter").exec(), null);
  assert.equal(await redis.eval("return redis.call('incrby', KEYS[1], ARGV[1])", 1, "counter", 4), 5);

  const pages = await redis.scanStream({ match: `${prefix}*` }).toArray();
  assert.deepEqual(new Set(pages.flat()), new Set(["bytes", "hash", "counter"].map((key) => prefix + key)));

  const [popped] = await Promise.all([other.blpop("list", 0), redis.rpush("list", "job")]);
  assert.deepEqual(popped, [`${prefix}list`, "job"]);

  await other.subscribe(prefix);
  assert.deepEqual(await Promise.all([once(other, "message"), redis.publish(prefix, "hi")]), [[prefix, "hi"], 1]);
  await Promise.all([redis.quit(), other.quit()]);
}

main();
