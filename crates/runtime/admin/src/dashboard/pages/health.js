// Pure functions that describe the cluster's current and imminent problems.

import { bytes } from "./dom.js";
import { groupNames, leading, membersOf, serviceTitle, troubleOf } from "./members.js";

const DAY_S = 86_400;
/** Warn this many days before a node's certificate expires. */
const SOON_DAYS = 14;
/** A host's clock is wrong if it is further from the cluster's time, as in the alert rules. */
const CLOCK_TOLERANCE_MS = 5_000;
/** The alarm types in etcd's API. */
const [NO_SPACE, CORRUPT] = [1, 2];

/**
 * The problems, worst first. Each has a `kind` (`bad`: requests are refused or data is lost; `warn`: the cluster still
 * works), a short label `word`, a sentence `text`, and `next` with the remedy or consequence.
 */
export function troubles(cluster, now = Date.now()) {
  const found = [...outages(cluster), ...rejections(cluster), ...members(cluster), ...disks(cluster), ...alarms(cluster), ...logs(cluster), ...differences(cluster), ...replicas(cluster), ...clocks(cluster), ...certificates(cluster, now / 1000)];
  return [...found.filter(({ kind }) => kind === "bad"), ...found.filter(({ kind }) => kind !== "bad")];
}

/** `n1`, `n1 and n2`, `n1, n2 and n3`. */
export function listed(names) {
  return names.length > 1 ? `${names.slice(0, -1).join(", ")} and ${names.at(-1)}` : names[0] ?? "";
}

const names = (nodes) => listed(nodes.map((node) => `n${node.id ?? node}`));

/** Whether a node has caught up. `outages` reports one whose replica has failed. */
function isServing(node) {
  return (node.serving && (node.kv?.serving ?? true)) || node.groups.some(({ outage }) => outage);
}

/** Reports the groups that are parked, and the replicas that have failed or stalled. */
function outages(cluster) {
  return groupNames(cluster).flatMap((name) => {
    const failed = membersOf(cluster, name).filter(({ group }) => troubleOf(group) && !group.digests?.contradicted);
    const parked = failed.find(({ group }) => troubleOf(group) === "parked")?.group;
    if (parked) return [{ kind: "bad", word: "parked", text: `${serviceTitle(name)} is parked at entry ${parked.outage.index}: ${parked.failure}.`, next: "Install a corrected build, or skip the entry: `quorate status` shows how." }];
    const kind = failed.length * 2 < cluster.nodes.length ? "warn" : "bad";
    return failed.map(({ id, group }) => ({ kind, word: troubleOf(group), text: `${serviceTitle(name)} is ${troubleOf(group)} on n${id}.`, next: "The node's log has the details." }));
  });
}

/** The voters according to the leader, or else to any member that answers. Observers do not count for a majority. */
function votersOf(cluster) {
  const all = membersOf(cluster, groupNames(cluster)[0]);
  return (leading(all) ?? all.find(({ group }) => group))?.group.voters ?? [];
}

function members(cluster) {
  const all = cluster.nodes.length + cluster.unreachable.length;
  const serving = cluster.nodes.filter(isServing).length;
  const voters = votersOf(cluster);
  const ready = cluster.nodes.filter((node) => isServing(node) && voters.includes(node.id)).length;
  const leaderless = groupNames(cluster).filter((name) => !leading(membersOf(cluster, name)));
  const told = [];
  if (voters.length && ready * 2 <= voters.length) told.push({ kind: "bad", word: "no majority", text: `Only ${ready} of ${voters.length} voting members serve: no write can commit.`, next: "Start the others." });
  if (leaderless.length) told.push({ kind: "bad", word: "no leader", text: `Nobody leads ${listed(leaderless.map(serviceTitle))}.`, next: "The members elect a leader once a majority is connected." });
  if (told.length || serving === all) return told;
  const { unreachable } = cluster;
  const late = cluster.nodes.filter((node) => !isServing(node));
  const parts = [unreachable.length && `${names(unreachable)} ${unreachable.length > 1 ? "do" : "does"} not answer`, late.length && `${names(late)} ${late.length > 1 ? "are" : "is"} catching up`];
  return [{ kind: "warn", word: `${serving} of ${all} members`, text: `${listed(parts.filter(Boolean))}.`, next: "The others keep serving." }];
}

/** A leader with a full disk refuses writes, unless it can transfer leadership to a member with space. */
function disks(cluster) {
  const full = cluster.nodes.filter((node) => (node.room ?? "enough") !== "enough");
  if (!full.length) return [];
  const free = full.map((node) => node.disk_free_bytes).filter((free) => free !== null && free !== undefined);
  const [disk, are] = full.length > 1 ? ["disks", "are"] : ["disk", "is"];
  const text = `the ${disk} of ${names(full)} ${are} full${free.length ? `, with ${bytes(Math.min(...free))} free` : ""}.`;
  const groups = groupNames(cluster);
  const refused = groups.filter((name) => full.some((node) => node.id === leading(membersOf(cluster, name))?.id));
  if (!refused.length) return [{ kind: "warn", word: "disk full", text: text[0].toUpperCase() + text.slice(1), next: "The others accept writes. Free some space." }];
  return [{ kind: "bad", word: "writes refused", text: `Writes${refused.length < groups.length ? ` to ${listed(refused.map(serviceTitle))}` : ""} are refused: ${text}`, next: "Reads continue. Writes resume once you free some space." }];
}

/** @param {{ nodes: { id: number, rejections?: [number, string][] }[] }} cluster */
function rejections(cluster) {
  return cluster.nodes.flatMap(({ id, rejections = [] }) => rejections.slice(0, 1).map(([by, reason]) => (
    { kind: "bad", word: "rejected", text: `n${id} is rejected by n${by}:`, next: `${reason}.` })));
}

/** @param {{ nodes: { id: number, clock?: { source: string, host_ahead_ms: number, jump_ms?: number } }[] }} cluster */
function clocks(cluster) {
  const wrong = cluster.nodes.filter(({ clock }) => Math.abs(clock?.host_ahead_ms ?? 0) > CLOCK_TOLERANCE_MS).map(({ id }) => (
    { kind: "warn", word: "wrong clock", text: `The clock of n${id} differs from the cluster's time.`, next: "The node uses the cluster's time instead. Synchronize the host's clock." }));
  if (!cluster.nodes.some(({ clock }) => clock?.jump_ms || clock?.source === "provisional")) return wrong;
  return [...wrong, { kind: "warn", word: "expiry paused", text: "No file expires, because the cluster's time has jumped or is not agreed.", next: "quorate clock says what to do." }];
}

function alarms(cluster) {
  const raised = new Map(cluster.nodes.flatMap((node) => node.kv?.alarms ?? []).map((alarm) => [alarm.join(), alarm]));
  const by = (wanted) => [...raised.values()].filter(([, alarm]) => alarm === wanted).map(([member]) => member);
  const [full, corrupt] = [by(NO_SPACE), by(CORRUPT)];
  return [
    full.length && { kind: "bad", word: "writes refused", text: `Writes to etcd are refused: ${names(full)} raised the alarm NOSPACE.`, next: "Delete keys and compact the history, then `quorate kv alarm disarm`." },
    corrupt.length && { kind: "bad", word: "corrupt", text: `The etcd data of ${names(corrupt)} differs from the others': the alarm CORRUPT is raised.`, next: "Replace that member." },
  ].filter(Boolean);
}

/** @param {{ nodes: { id: number, redis?: { state: string } }[] }} cluster */
function replicas(cluster) {
  return [
    ["failed", "Redis stopped", "Redis has stopped", "The node's log says why. Fix the cause and restart the node."],
    ["no_lease", "no lease", "Redis has no lease", "It serves again once the node reaches a majority of the members."],
  ].flatMap(([state, word, text, next]) => {
    const nodes = cluster.nodes.filter((node) => node.redis?.state === state);
    return nodes.length ? [{ kind: nodes.length < cluster.nodes.length ? "warn" : "bad", word, text: `${text} on ${names(nodes)}.`, next }] : [];
  });
}

/** Reports the groups and chains whose replicas have different digests. */
function differences(cluster) {
  const replicas = cluster.nodes.flatMap((node) => [...node.groups, { name: "redis", digests: node.redis?.digests }].map(({ name, digests }) => ({ id: node.id, name, digests })));
  const alarmed = replicas.filter(({ digests }) => digests?.differing.length);
  return [...new Set(alarmed.map(({ name }) => name))].map((name) => {
    const stopped = alarmed.filter((replica) => replica.name === name && replica.digests.contradicted);
    const next = stopped.length ? `A majority contradicts ${names(stopped)}, which will be rebuilt.` : "A minority is rebuilt. Without a majority, replace the members that are wrong.";
    return { kind: "bad", word: "diverged", text: `The replicas of ${serviceTitle(name)} differ.`, next };
  });
}

/** Reports entries that disks have lost. */
function logs(cluster) {
  const lacking = (is) => cluster.nodes.filter((node) => node.groups.some(is));
  const stranded = lacking((group) => group.stranded);
  const missing = lacking((group) => group.missing && !group.stranded);
  return [
    stranded.length && { kind: "bad", word: "entries lost", text: `The disk of ${names(stranded)} lost entries, and no leader can resend them.`, next: "Start the other members." },
    missing.length && { kind: "warn", word: "entries lost", text: `The disk of ${names(missing)} lost entries.`, next: "The leader sends them again." },
  ].filter(Boolean);
}

function certificates(cluster, now_s) {
  const told = new Map();
  const note = (node, kind, word, text, next) => {
    const known = told.get(word + text) ?? { kind, word, text, next, nodes: [] };
    told.set(word + text, { ...known, nodes: [...known.nodes, node] });
  };
  for (const node of cluster.nodes) {
    for (const { kind, name, until_unix_s: until, remedy } of node.expiries ?? []) {
      const when = until < now_s ? "has expired" : "expires within 30 days";
      if (kind !== "node") note(node, "warn", "certificate expires", `the certificate of ${kind} ${name} ${when}.`, `To go on using it, ${remedy}.`);
    }
    for (const { table, until_unix_s: until, refused } of node.certificates ?? []) {
      const days = Math.floor((until - now_s) / DAY_S);
      if (refused) note(node, "warn", "certificate refused", `the changed files of ${table} are not used: ${refused}`, "The previous certificate is still in use.");
      if (until && days < 0) note(node, "bad", "certificate expired", `the certificate of ${table} has expired.`, "Renew its files: nodes reload them automatically.");
      else if (until && days < SOON_DAYS) note(node, "warn", "certificate expires", `the certificate of ${table} expires in ${days === 1 ? "1 day" : `${days} days`}.`, "Renew its files: nodes reload them automatically.");
    }
  }
  return [...told.values()].map(({ nodes, text, ...rest }) => ({ ...rest, text: `${names(nodes)}: ${text}` }));
}
