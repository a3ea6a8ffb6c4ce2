// Draws a group's logs: one strip per member on a common scale, coloured by term, with the newest entry on the right.

import { clock, draw, make, say, span, termClass, whole } from "./dom.js";
import { leading, membersOf, serviceTitle } from "./members.js";

const [CELL, GAP, ROW, LABEL, TOP] = [23, 2, 38, 54, 46];

/** Creates an empty card for a group. */
export function newGroup(name) {
  return make("div", { class: "card group", id: `group-${name}` },
    make("div", { class: "group-head" }, make("h2", { text: `Log of ${serviceTitle(name)}`, title: `The group "${name}" in metrics and in quorate status` }), make("span", { class: "soft" })),
    make("div", { class: "log" }), legend(), make("ol", { class: "reigns", "aria-label": "Who led" }));
}

/** Draws a group's logs into a card, which must already be in the page. */
export function fillGroup(card, cluster, name) {
  const members = membersOf(cluster, name);
  const leader = leading(members);
  say(card.querySelector(".group-head .soft"), headline(leader));
  const log = card.querySelector(".log");
  log.replaceChildren(drawLogs(members, leader, log.clientWidth || 900));
  card.querySelector(".reigns").replaceChildren(...reigns(members, name));
}

function headline(leader) {
  if (!leader) return "nobody leads";
  const { group } = leader;
  const since = group.reigns.at(-1)?.[2];
  const parts = [
    `n${leader.id} leads${since ? ` for ${span(Math.max(0, Date.now() - since))}` : ""}`, `${whole(group.commit)} committed`, `${whole(group.last - group.base)} kept`,
    group.snapshot && `snapshot at ${whole(group.snapshot)}`,
  ];
  return parts.filter(Boolean).join(" · ");
}

/** When each term of each group began. A member that joins a term late reports a later time, so the earliest report counts. */
const reignStarts = new Map();

/** The recent leaders that any member knows of, newest last. */
function reigns(members, name) {
  const byTerm = new Map();
  for (const [term, leader, since] of members.flatMap((member) => member.group?.reigns ?? [])) {
    const key = `${name}/${term}/${leader}`;
    reignStarts.set(key, Math.min(since, reignStarts.get(key) ?? since));
    byTerm.set(key, [term, leader, reignStarts.get(key)]);
  }
  const sorted = [...byTerm.values()].sort((a, b) => a[0] - b[0]).slice(-6);
  return sorted.map(([term, leader, since]) =>
    make("li", {}, make("span", { class: `chip ${termClass(term)}`, text: `term ${term}` }), `n${leader} from ${clock(since)}`));
}

/** All members' strips, for a width in pixels. */
export function drawLogs(members, leader, width) {
  const room = Math.max(4, Math.floor((width - LABEL - 8) / (CELL + GAP)));
  const last = Math.max(1, ...members.map((member) => member.group?.last ?? 0));
  // Leave one more cell for a follower's nextIndex, which follows the last entry.
  const first = Math.max(1, last - room + 2);
  const height = TOP + ROW * members.length + 6;
  const view = { first, last: first + room - 1, leader, x: (index) => LABEL + (index - first) * (CELL + GAP) };
  const svg = draw("svg", { viewBox: `0 0 ${width} ${height}`, height, role: "img", "aria-label": inWords(members) });
  svg.append(...overview(leader ?? members.find((member) => member.group), view, width), ...scale(view));
  members.forEach((member, i) => svg.append(strip(member, view, TOP + i * ROW)));
  return svg;
}

function inWords(members) {
  const word = ({ id, group }) => (group ? `n${id}: entries ${group.base + 1} to ${group.last}, committed ${group.commit}, applied ${group.applied}` : `n${id}: no answer`);
  return `Logs. ${members.map(word).join("; ")}`;
}

/** The term of the entry at an index, or null if it is outside the log. */
function termAt(group, index) {
  if (index <= group.base || index > group.last) return null;
  return group.terms.findLast(([start]) => start <= index)?.[1] ?? null;
}

/** The whole log, and which part of it the strips show. */
function overview(member, view, width) {
  const group = member?.group;
  if (!group) return [];
  const [from, to, room] = [Math.max(1, group.base), Math.max(group.last, 1), width - LABEL - 8];
  const x = (index) => LABEL + ((Math.max(from, index) - from) / Math.max(1, to - from)) * room;
  const bars = group.terms.map(([start, term], i) => {
    const end = group.terms[i + 1]?.[0] ?? to;
    return draw("rect", { class: `cell ${termClass(term)}`, x: x(start), y: 4, width: Math.max(2, x(end) - x(start)), height: 9, rx: 2 },
      draw("title", { text: `term ${term} from entry ${start}` }));
  });
  const snapshot = group.snapshot ? [draw("path", { class: "snap", d: `M${x(group.snapshot)} 14 l4 6 h-8 Z` }, draw("title", { text: `the snapshot covers all up to ${whole(group.snapshot)}` }))] : [];
  const shown = draw("rect", { class: "window", x: x(view.first) - 2, y: 2, width: Math.max(5, x(Math.min(to, view.last)) - x(view.first) + 4), height: 13, rx: 3 });
  const words = draw("text", { class: "faint", x: 0, y: 12, text: "full log" });
  return [words, ...bars, ...snapshot, shown];
}

function scale(view) {
  const every = 5;
  const marks = [];
  for (let index = Math.ceil(view.first / every) * every; index <= view.last; index += every) {
    marks.push(draw("text", { class: "faint", x: view.x(index) + CELL / 2, y: 33, "text-anchor": "middle", text: whole(index) }));
  }
  return marks;
}

function strip(member, view, y) {
  const row = draw("g", { transform: `translate(0 ${y})` }, draw("text", { class: "who", x: 0, y: 19, text: `n${member.id}` }));
  const { group } = member;
  if (!group) {
    row.append(draw("text", { class: "faint", x: LABEL, y: 19, text: member.down ? "down" : "no answer" }));
    return row;
  }
  if (group.role === "leader") row.append(draw("text", { class: "faint", x: 0, y: 32, text: "leads" }));
  if (group.last < view.first) row.append(draw("text", { class: "faint", x: LABEL, y: 19, text: `ends at ${whole(group.last)}` }));
  for (let index = view.first; index <= Math.min(view.last, group.last); index++) row.append(...cell(group, index, view));
  const applied = Math.min(view.last, group.applied);
  if (applied >= view.first) row.append(draw("rect", { class: "applied", x: view.x(view.first), y: 29, width: view.x(applied) + CELL - view.x(view.first), height: 2, rx: 1 }));
  row.append(...marks(member, view));
  return row;
}

function cell(group, index, view) {
  const x = view.x(index);
  const term = termAt(group, index);
  if (term === null) return [draw("rect", { class: "gone", x, y: 6, width: CELL, height: 20, rx: 3 }, draw("title", { text: `${index}: in the snapshot` }))];
  const committed = index <= group.commit;
  const box = draw("rect", { class: `cell ${termClass(term)}${committed ? "" : " open"}`, x, y: 6, width: CELL, height: 20, rx: 3 },
    draw("title", { text: `${index}@${term}, ${committed ? "committed" : "not committed"}${index <= group.applied ? ", applied" : ""}${index <= group.durable ? "" : ", not durable yet"}` }));
  const begins = index === view.first || termAt(group, index - 1) !== term;
  return begins ? [box, draw("text", { x: x + CELL / 2, y: 20, "text-anchor": "middle", text: String(term), "aria-hidden": "true" })] : [box];
}

/** Marks the commit index, and the leader's matchIndex and nextIndex for this member. */
function marks({ id, group }, view) {
  const within = (index) => index >= view.first - 1 && index <= view.last;
  const end = (index) => view.x(index) + CELL + GAP / 2;
  const drawn = [];
  if (within(group.commit)) drawn.push(draw("line", { class: "commit", x1: end(group.commit), x2: end(group.commit), y1: 2, y2: 32 }, draw("title", { text: `commit index ${group.commit}` })));
  const follower = view.leader?.group.followers.find((follower) => follower.id === id);
  if (!follower) return drawn;
  const triangle = (index, kind, text) => draw("path", { class: kind, d: `M${view.x(index) + CELL / 2} 6 l-5 -6 h10 Z` }, draw("title", { text }));
  if (within(follower.next)) drawn.push(triangle(follower.next, "next", `nextIndex ${follower.next}`));
  if (within(follower.matched)) drawn.push(triangle(follower.matched, "match", `matchIndex ${follower.matched}`));
  return drawn;
}

function legend() {
  const entry = (text, ...shapes) => make("span", {}, draw("svg", { viewBox: "0 0 15 13", "aria-hidden": "true" }, ...shapes), text);
  return make("div", { class: "legend log" },
    entry("committed, in its term's colour", draw("rect", { class: "cell term1", x: 1, y: 1, width: 13, height: 11, rx: 3 })),
    entry("not committed", draw("rect", { class: "cell open term1", x: 1, y: 1, width: 13, height: 11, rx: 3 })),
    entry("applied", draw("rect", { class: "applied", x: 1, y: 6, width: 13, height: 2 })),
    entry("commit index", draw("line", { class: "commit", x1: 7, x2: 7, y1: 0, y2: 13 })),
    entry("matchIndex", draw("path", { class: "match", d: "M7 10 l-5 -7 h10 Z" })),
    entry("nextIndex", draw("path", { class: "next", d: "M7 10 l-5 -7 h10 Z" })),
    entry("in the snapshot", draw("rect", { class: "gone", x: 1, y: 1, width: 13, height: 11, rx: 3 })));
}
