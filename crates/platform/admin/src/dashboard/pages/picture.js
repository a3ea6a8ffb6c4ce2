// A diagram of the members that shows the leader and each follower's lag.

import { draw, micros, termClass, whole } from "./dom.js";
import { leading, membersOf } from "./members.js";

/** The picture's size in its own units, and a member's radius. */
export const [WIDTH, HEIGHT, MEMBER] = [520, 350, 46];
/** Above a member there is room for the crown. */
const CROWN_ROOM = 22;
const RADIUS_MOST = 165;
/** With more members than this, labels omit what the colour already shows. */
const ROOMY = 3;
/** Labels are closer to the follower, because the links converge at the leader. */
const LABEL_AT = 0.56;
/** A follower that has not answered for this long is drawn as silent. */
const SILENT_MS = 1500;
const CROWN = "M-13 -4 L-9 -16 L-4 -8 L0 -18 L4 -8 L9 -16 L13 -4 Z";

const commitBefore = new Map();

/** Draws a group's members. `cuts` are broken links, as pairs of ids. `words` are labels for silent members, by id. */
export function drawMembers(cluster, name, { cuts = [], words = {} } = {}) {
  const members = membersOf(cluster, name);
  const leader = leading(members);
  const svg = draw("svg", { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, role: "img", "aria-label": inWords(members, leader) });
  const at = positions(members);
  svg.append(...wires(members, at, cuts));
  if (leader) svg.append(...links(cluster, members, leader, at, cuts));
  svg.append(...members.map((member) => drawMember(member, leader, at.get(member.id), words[member.id])));
  return svg;
}

function inWords(members, leader) {
  const word = (member) => `n${member.id} ${member.group ? `${roleOf(member.group)}, term ${member.group.term}` : "does not answer"}`;
  return `${members.length} members: ${members.map(word).join("; ")}. ${leader ? `n${leader.id} leads.` : "Nobody leads."}`;
}

/** The members' positions by id: on the largest circle that fits, with the first at the top. */
export function positions(members) {
  const spots = members.map((_, i) => {
    const angle = (2 * Math.PI * i) / members.length - Math.PI / 2;
    return { x: Math.cos(angle), y: members.length === 1 ? 0 : Math.sin(angle) };
  });
  const [top, bottom] = [Math.min(...spots.map(({ y }) => y)), Math.max(...spots.map(({ y }) => y))];
  const [highest, lowest] = [CROWN_ROOM + MEMBER, HEIGHT - MEMBER - 4];
  const radius = Math.min(RADIUS_MOST, (lowest - highest) / Math.max(0.1, bottom - top));
  const middle = (highest + lowest) / 2 - (radius * (top + bottom)) / 2;
  return new Map(members.map((member, i) => [member.id, { x: WIDTH / 2 + 1.22 * radius * spots[i].x, y: middle + radius * spots[i].y }]));
}

function wires(members, at, cuts) {
  const pairs = members.flatMap((a, i) => members.slice(i + 1).map((b) => [a.id, b.id]));
  const ends = ([a, b]) => ({ x1: at.get(a).x, y1: at.get(a).y, x2: at.get(b).x, y2: at.get(b).y });
  return pairs.map((pair) => draw("line", { class: isCut(cuts, pair) ? "wire cut" : "wire", ...ends(pair) }));
}

function isCut(cuts, [a, b]) {
  return cuts.some((pair) => pair.includes(a) && pair.includes(b));
}

/** Draws the links from the leader to each follower, labelled with the follower's lag. */
function links(cluster, members, leader, at, cuts) {
  const moving = leader.group.commit > (commitBefore.get(leader.group.name) ?? Infinity);
  commitBefore.set(leader.group.name, leader.group.commit);
  const drawn = leader.group.followers.filter((follower) => at.has(follower.id) && !isCut(cuts, [leader.id, follower.id])).map((follower) => {
    const own = members.find((member) => member.id === follower.id)?.group;
    // A hibernating leader that probes a dead member reports `probe` for its hibernating followers too.
    const feed = leader.group.asleep && own?.asleep ? "asleep" : follower.feed;
    return drawLink(cluster, leader, { ...follower, feed }, at, !own, moving);
  });
  return [...drawn.map((link) => link.line), ...drawn.map((link) => link.label).filter(Boolean)];
}

function drawLink(cluster, leader, follower, at, gone, moving) {
  const [from, to, members] = [at.get(leader.id), at.get(follower.id), at.size];
  const lag = Math.max(0, leader.group.last - follower.matched);
  const asleep = follower.feed === "asleep";
  const silent = gone || (!asleep && follower.heard_ms > SILENT_MS);
  const kind = silent ? "silent" : asleep ? "asleep" : follower.feed !== "replicate" ? "probing" : lag > 100 ? "lagging" : "";
  const ends = { x1: from.x, y1: from.y, x2: to.x, y2: to.y };
  const line = draw("g", {}, draw("line", { class: `link ${kind}`, ...ends }));
  if (moving && !silent) line.append(draw("line", { class: "flow", ...ends }));
  const trip = tripBetween(cluster, leader.id, follower.id);
  // A new leader does not know a silent follower's lag.
  const words = silent
    ? [follower.matched && lag ? `silent, ${whole(lag)} behind` : "silent"]
    : [lag ? `${whole(lag)} behind` : asleep || members > ROOMY ? null : "up to date", follower.feed !== "replicate" && follower.feed, trip !== undefined && micros(trip)];
  const text = words.filter(Boolean).join(" · ");
  return { line, label: text ? labelAt(from.x + LABEL_AT * (to.x - from.x), from.y + LABEL_AT * (to.y - from.y), text, silent) : null };
}

/** The round-trip time in microseconds, as the leader measured it; undefined if it did not. */
export function tripBetween(cluster, leader, follower) {
  return cluster.links?.[leader]?.[follower];
}

function labelAt(x, y, text, alarm) {
  const width = text.length * 6.1 + 16;
  return draw("g", { class: `label${alarm ? " alarm" : ""}` },
    draw("rect", { x: x - width / 2, y: y - 11, width, height: 21, rx: 10.5 }),
    draw("text", { x, y: y + 4, text }));
}

/** @param {{ role: string, pre_vote?: boolean }} group */
function roleOf({ role, pre_vote: isPreVote }) {
  return isPreVote ? "pre-candidate" : role;
}

function drawMember(member, leader, { x, y }, silence) {
  const { group } = member;
  const kind = group ? group.role : "gone";
  const leads = leader?.id === member.id;
  const body = draw("g", { class: `${kind} ${group ? termClass(group.term) : ""}`, transform: `translate(${x} ${y})` },
    draw("circle", { class: "body", r: kind === "learner" ? MEMBER - 8 : MEMBER }),
    draw("text", { class: "name", y: -6, text: `n${member.id}` }),
    draw("text", { class: "role", y: 12, text: group ? roleOf(group) : silence ?? (member.listed?.admin ? "no answer" : "not started") }),
    draw("text", { class: "term", y: 28, text: group ? `term ${group.term}` : "" }));
  if (leads) body.append(draw("path", { class: "crown", d: CROWN, transform: `translate(0 ${-MEMBER})` }));
  return body;
}
