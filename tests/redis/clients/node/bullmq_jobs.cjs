// BullMQ runs prioritized, delayed, retried and dependent jobs. It relies on Lua, cmsgpack, streams and BZPOPMIN.

const assert = require("node:assert/strict");
const { randomUUID } = require("node:crypto");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");

const connection = { host: process.argv[2], port: Number(process.argv[3]) };
const queueName = randomUUID();

/**
 * @param {import("bullmq").Job<number>} job
 * @returns {Promise<number>}
 */
async function perform(job) {
  if (job.name === "flaky" && job.attemptsMade === 0) throw new Error("first attempt");
  if (job.name === "sum") return Object.values(await job.getChildrenValues()).reduce((a, b) => a + b);
  return job.data ** 2;
}

async function main() {
  const queue = new Queue(queueName, { connection });
  const flows = new FlowProducer({ connection });
  const events = new QueueEvents(queueName, { connection, lastEventId: "0" });
  const worker = new Worker(queueName, perform, { connection, concurrency: 3 });

  const jobs = await queue.addBulk([
    { name: "square", data: 2, opts: { priority: 1 } },
    { name: "square", data: 3, opts: { delay: 300 } },
    { name: "flaky", data: 4, opts: { attempts: 2, backoff: 100 } },
  ]);
  const children = [5, 6].map((data) => ({ name: "square", queueName, data }));
  jobs.push((await flows.add({ name: "sum", queueName, children })).job);
  assert.deepEqual(await Promise.all(jobs.map((job) => job.waitUntilFinished(events))), [4, 9, 16, 61]);
  await assert.rejects((await queue.add("flaky", 7)).waitUntilFinished(events), /first attempt/);
  assert.deepEqual(await queue.getJobCounts("completed", "failed", "active"), { completed: 6, failed: 1, active: 0 });

  await worker.close();
  await queue.obliterate();
  assert.equal(await queue.getCompletedCount(), 0);
  await Promise.all([events.close(), flows.close(), queue.close()]);
}

main();
