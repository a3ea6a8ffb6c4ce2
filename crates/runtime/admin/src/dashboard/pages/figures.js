// The nodes' time series. Each node takes a sample about every two seconds, even if no page is open.

/** The number of points to keep per node, which covers ten minutes. */
const KEPT = 300;
/** Points closer than this are the same sample, since clocks and networks add jitter. */
const SAME_MS = 1000;

/** The plotted figures, in the order of a point's values. */
export const FIGURES = [
  { key: "ops", title: "Requests answered", unit: "/s" },
  { key: "p50", title: "Latency, median", unit: "µs" },
  { key: "p99", title: "Latency, 99th percentile", unit: "µs" },
  { key: "writes", title: "Entries committed", unit: "/s" },
  { key: "fsyncs", title: "fdatasyncs", unit: "/s" },
  { key: "fsync99", title: "fdatasync, 99th percentile", unit: "µs" },
  { key: "log", title: "Written to the log", unit: "B/s" },
  { key: "outstanding", title: "Requests not answered yet", unit: "" },
  { key: "clients", title: "Clients connected", unit: "" },
  { key: "sessions", title: "ZooKeeper sessions", unit: "" },
  { key: "watches", title: "ZooKeeper and etcd watches", unit: "" },
  { key: "keys", title: "etcd keys", unit: "" },
  { key: "leases", title: "etcd leases", unit: "" },
  { key: "memory", title: "Resident memory", unit: "B" },
  { key: "cpu", title: "Processor", unit: "%" },
];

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
    const at = FIGURES.findIndex((figure) => figure.key === key);
    return (this.nodes.get(node) ?? []).map((point) => ({ at: point.at, value: point.values[at] ?? null }));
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
