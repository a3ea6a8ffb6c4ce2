// The nodes' time series. Each node takes a sample about every two seconds, even if no page is open.

/** The number of points to keep per node, which covers ten minutes. */
const KEPT = 300;
/** Points closer than this are the same sample, since clocks and networks add jitter. */
const SAME_MS = 1000;

/** The figures that every node has, in the order of a point's values. An object with the services' figures follows them. */
const NODE_KEYS = ["ops", "p50", "p99", "writes", "fsyncs", "fsync99", "log", "outstanding", "clients", "sessions", "watches", "keys", "leases", "memory", "cpu"];

/** The plotted figures. One with a `heading` begins a section. */
export const FIGURES = [
  { key: "requests", title: "Requests to all services", unit: "/s", heading: "Nodes" },
  { key: "cpu", title: "Processor", unit: "%" },
  { key: "memory", title: "Resident memory", unit: "B" },
  { key: "s3.requests", title: "S3 requests", unit: "/s", heading: "S3 and files" },
  { key: "s3.received", title: "Uploaded to S3", unit: "B/s" },
  { key: "s3.sent", title: "Downloaded from S3", unit: "B/s" },
  { key: "s3.errors", title: "S3 server errors", unit: "/s" },
  { key: "webhdfs.requests", title: "WebHDFS requests", unit: "/s" },
  { key: "files.bytes", title: "Size of all files and objects", unit: "B" },
  { key: "files.written", title: "Written to chunk replicas", unit: "B/s" },
  { key: "files.read", title: "Read from chunk replicas", unit: "B/s" },
  { key: "redis.requests", title: "Redis commands", unit: "/s", heading: "Redis, with all instances" },
  { key: "redis.clients", title: "Redis clients", unit: "" },
  { key: "redis.memory", title: "Redis data", unit: "B" },
  { key: "zookeeper.requests", title: "ZooKeeper requests", unit: "/s", heading: "ZooKeeper and etcd" },
  { key: "etcd.requests", title: "etcd requests", unit: "/s" },
  { key: "p50", title: "Latency, median", unit: "µs" },
  { key: "p99", title: "Latency, 99th percentile", unit: "µs" },
  { key: "outstanding", title: "Requests not answered yet", unit: "" },
  { key: "clients", title: "Clients connected", unit: "" },
  { key: "sessions", title: "ZooKeeper sessions", unit: "" },
  { key: "watches", title: "ZooKeeper and etcd watches", unit: "" },
  { key: "keys", title: "etcd keys", unit: "" },
  { key: "leases", title: "etcd leases", unit: "" },
  { key: "jobs.running", title: "Jobs running", unit: "", heading: "Jobs and guests" },
  { key: "jobs.tasks", title: "Tasks running", unit: "" },
  { key: "guests.primaries", title: "Primaries of guests", unit: "" },
  { key: "writes", title: "Entries committed", unit: "/s", heading: "The log" },
  { key: "fsyncs", title: "fdatasyncs", unit: "/s" },
  { key: "fsync99", title: "fdatasync, 99th percentile", unit: "µs" },
  { key: "log", title: "Written to the log", unit: "B/s" },
];

/**
 * A figure's value in one sample, or null if it was not measured. Nodes leave out the services' figures that are 0.
 * @param {string} key
 * @param {string[]} names The figures in the sample.
 * @param {(name: string) => number | null | undefined} read
 * @returns {number | null}
 */
export function valueOf(key, names, read) {
  if (key === "requests") return names.filter((name) => name.endsWith(".requests")).reduce((sum, name) => sum + (read(name) ?? 0), 0);
  return read(key) ?? (key.includes(".") ? 0 : null);
}

/** The points of all nodes. */
export class History {
  constructor() {
    this.nodes = new Map();
  }

  /**
   * Adds points from the stream, by node. `offset` converts their times to the browser's clock. After a reconnect the
   * stream resends all points, which replace the known ones.
   */
  add(points, offset) {
    for (const [id, told] of Object.entries(points)) {
      if (!told.length) continue;
      const fresh = told.map(([at, ...values]) => ({ at: at + offset, values }));
      const known = (this.nodes.get(Number(id)) ?? []).filter((point) => point.at < fresh[0].at - SAME_MS);
      this.nodes.set(Number(id), [...known, ...fresh].slice(-KEPT));
    }
  }

  /** The points of one figure and node, the oldest first; a value is null where nothing was measured. */
  of(key, node) {
    const at = NODE_KEYS.indexOf(key);
    // An older release sends no figures of services.
    const ofServices = (all) => (all ? valueOf(key, Object.keys(all), (name) => all[name]) : null);
    return (this.nodes.get(node) ?? []).map((point) => ({ at: point.at, value: at < 0 ? ofServices(point.values[NODE_KEYS.length]) : point.values[at] ?? null }));
  }

  /** The newest value of a figure at a node; null if there is none. */
  now(key, node) {
    return this.of(key, node).at(-1)?.value ?? null;
  }

  /** One figure for the whole cluster: combines the nodes' values with `join`, aligned at the newest point. */
  together(key, nodes, join) {
    const all = nodes.map((node) => this.of(key, node)).filter((points) => points.length > 0);
    const length = Math.max(0, ...all.map((points) => points.length));
    return Array.from({ length }, (_, i) => {
      const values = all.map((points) => points.at(i - length)?.value).filter((value) => value !== undefined && value !== null);
      return values.length ? join(values) : null;
    });
  }
}
