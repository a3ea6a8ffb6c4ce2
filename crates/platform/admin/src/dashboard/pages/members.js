// Pure queries over the streamed state: groups, their members and their leaders.

/** What users call the services, their ports and their Raft groups. */
const TITLES = {
  zookeeper: "ZooKeeper", zookeeper_tls: "ZooKeeper with TLS", coordination: "ZooKeeper", etcd: "etcd", kv: "etcd", redis: "Redis", sentinel: "Redis Sentinel", views: "Redis",
  files: "Files", webhdfs: "WebHDFS", s3: "S3", jobs: "Jobs", guests: "Guests", system: "Membership", node: "Node",
};

/** The name that users know for a service, a port or a group. @param {string} name @returns {string} */
export function serviceTitle(name) {
  return TITLES[name] ?? name;
}

/** The names of the groups, in the order in which the nodes report them. */
export function groupNames(cluster) {
  return [...new Set(cluster.nodes.flatMap((node) => node.groups.map((group) => group.name)))];
}

/**
 * The group to show: `current` while it is awake, or else the awake group with the most commits.
 * @param {{ nodes: { groups: { name: string, asleep: boolean, commit: number }[] }[] }} cluster
 * @param {string | null} current
 */
export function activeGroup(cluster, current) {
  const groups = cluster.nodes.flatMap((node) => node.groups).sort((a, b) => b.commit - a.commit);
  const awake = groups.filter((group) => !group.asleep);
  const candidates = (awake.length ? awake : groups).map((group) => group.name);
  return candidates.find((name) => name === current) ?? candidates[0];
}

/** All members, each with its status in a group (`null` if silent) and its entry in the member list (`null` if removed). */
export function membersOf(cluster, name) {
  const known = cluster.nodes.map((node) => ({ id: node.id, node, group: node.groups.find((group) => group.name === name) ?? null }));
  const silent = cluster.unreachable.map((id) => ({ id, node: null, group: null }));
  const all = [...known, ...silent].map((member) => ({ ...member, listed: cluster.members[member.id] ?? null }));
  return all.sort((a, b) => a.id - b.id);
}

/** Returns the leader. If two members claim to lead, the later term wins. */
export function leading(members) {
  const claims = members.filter((member) => member.group?.role === "leader");
  return claims.sort((a, b) => b.group.term - a.group.term)[0] ?? null;
}

/** Why a replica serves no clients: `stalled`, `rebuilding`, `stuck` or `parked`. @param {{ stalled_ms?: number, outage?: { kind: string } } | null | undefined} group */
export function troubleOf(group) {
  return group?.stalled_ms === undefined ? group?.outage?.kind : "stalled";
}
