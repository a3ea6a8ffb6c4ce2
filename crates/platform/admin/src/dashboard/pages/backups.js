// The Backups page: the schedule, and its recent runs.

import { actionButton, flags, loader } from "./actions.js";
import { byId, date, fillTable, make, span } from "./dom.js";
import { ask } from "./requests.js";

/**
 * @typedef {{ started_unix_ms: number, ended_unix_ms: number, node: number, backup: string | null, error: string | null }} Run
 * @typedef {{ repository: string, every_s: number, keep: Record<string, number>, keeps_authority: boolean, next_unix_ms: number,
 *   running_on: number | null, last_success_unix_ms: number | null, limit_rate?: number | null, at_s: number | null, runs: Run[] }} Schedule
 * @typedef {import("./actions.js").Action} Action
 */

const SCHEDULE = "/backup/schedule";
const EVERY_MS = 2000;
const DEFAULT_KEEP = { last: 3, daily: 7, weekly: 8 };
/** @type {Record<string, number>} */
const SECONDS = { d: 86_400, h: 3600, m: 60, s: 1 };
let loadedAt = 0;
/** What the page shows, as JSON. */
let shown = "";

/** @param {string} text */
function secondsOf(text) {
  const [, count, unit] = text.trim().match(/^(\d+)([dhms])$/) ?? [];
  if (!unit) throw new Error("Write the time between two backups like 30m, 6h or 1d.");
  return Number(count) * SECONDS[unit];
}

/** @param {number} seconds */
function periodOf(seconds) {
  const [unit, size] = Object.entries(SECONDS).find(([, it]) => seconds % it === 0) ?? ["s", 1];
  return `${seconds / size}${unit}`;
}

/** @param {string} text */
function secondOfDay(text) {
  const [, hour, minute] = text.trim().match(/^([01]?\d|2[0-3]):([0-5]\d)$/) ?? [];
  if (!minute) throw new Error("Write the time of day like 02:17.");
  return 3600 * Number(hour) + 60 * Number(minute);
}

/** @param {Schedule | null} schedule */
function timeOfDay(schedule) {
  return typeof schedule?.at_s === "number" ? new Date(1000 * schedule.at_s).toISOString().slice(11, 16) : "";
}

/** @param {Schedule | null} old @returns {Action} */
function set(old) {
  /** @type {Record<string, number>} */
  const keep = old?.keep ?? DEFAULT_KEEP;
  const rules = Object.keys(DEFAULT_KEEP);
  return {
    title: old ? "Replace the schedule" : "Schedule backups",
    text: "The first run begins at once. Each run deletes the scheduled backups that no rule keeps. Keep the password elsewhere too: the cluster never shows it.",
    destroys: Boolean(old),
    fields: [
      { name: "repository", label: "Repository", value: old?.repository, hint: "s3://BUCKET/PREFIX, or the absolute path of a directory that all voters share." },
      { name: "password", label: "Its password", type: "password", optional: true },
      { name: "every", label: "Time between two backups", value: periodOf(old?.every_s ?? SECONDS.d) },
      { name: "at", label: "Time of day (UTC) from which the periods count", value: timeOfDay(old), optional: true, hint: "Such as 02:17. By default they count from now." },
      ...rules.map((name) => /** @type {const} */ ({ name, label: `Keep ${name}`, type: "number", least: 0, value: String(keep[name] ?? 0) })),
      { name: "endpoint", label: "S3 endpoint", optional: true, hint: "This and the following fields are only for s3://." },
      { name: "region", label: "S3 region", optional: true },
      { name: "accessKey", label: "S3 access key", optional: true },
      { name: "secretKey", label: "S3 secret key", type: "password", optional: true },
      { name: "ca", label: "The S3 server's CA (PEM)", type: "lines", optional: true },
    ],
    commands(values) {
      const { repository, password, every, at, endpoint, region, accessKey, ca } = values;
      const variables = { AWS_ENDPOINT_URL: endpoint, AWS_REGION: region, AWS_ACCESS_KEY_ID: accessKey, AWS_SECRET_ACCESS_KEY: "SECRET", AWS_CA_BUNDLE: ca && "CA_FILE" };
      const exported = Object.entries(variables).flatMap(([name, value]) => (value ? [`${name}=${value}`] : []));
      const kept = Object.fromEntries(rules.map((name) => [`keep-${name}`, Number(values[name]) ? values[name] : ""]));
      const options = flags({ repository: repository || "REPOSITORY", "password-file": password && "PASSWORD_FILE", every, at, ...kept, "limit-rate": String(old?.limit_rate ?? "") });
      return [...(repository.startsWith("s3://") ? [["export", ...exported]] : []), ["quorate", "backup", "schedule", "set", ...options]];
    },
    async run(values) {
      const { repository, password, every, at, endpoint, region, accessKey, secretKey, ca } = values;
      const s3 = { endpoint, region: region || null, access_key: accessKey, secret_key: secretKey, ca_pem: ca || null };
      await ask("PUT", SCHEDULE, {
        repository, password: password || null, every_s: secondsOf(every), at_s: at ? secondOfDay(at) : null, limit_rate: old?.limit_rate ?? null,
        keep: Object.fromEntries(rules.map((name) => [name, Number(values[name])])), s3: repository.startsWith("s3://") ? s3 : null,
      });
    },
  };
}

/** @type {Action} */
const RUN = {
  title: "Take a backup now",
  text: "A healthy voter takes a backup, verifies the repository and prunes it.",
  commands: () => [["quorate", "backup", "schedule", "run"]],
  run: async () => void await ask("POST", `${SCHEDULE}/run`),
};

/** @type {Action} */
const REMOVE = {
  title: "Remove the schedule",
  text: "No further backup is taken, and the cluster forgets the repository's password and key. The backups stay.",
  destroys: true,
  commands: () => [["quorate", "backup", "schedule", "remove"]],
  run: async () => void await ask("DELETE", SCHEDULE),
};

/** @type {import("./actions.js").Columns<Run>} */
const RUNS = [
  ["Started", (run) => date(run.started_unix_ms)],
  ["Took", (run) => span(Math.max(0, run.ended_unix_ms - run.started_unix_ms)), "right"],
  ["Node", ({ node }) => `n${node}`],
  ["Backup", ({ backup }) => make("code", { text: backup ?? "–" })],
  ["Outcome", ({ error }) => make("span", {}, make("span", { class: error ? "pill bad" : "pill good", text: error ? "failed" : "verified" }), ` ${error ?? ""}`), "wide"],
];

/** @param {Schedule} schedule */
function factsOf(schedule) {
  const { repository, keep, running_on: runningOn, last_success_unix_ms: lastSuccess } = schedule;
  const facts = {
    Repository: repository,
    Every: periodOf(schedule.every_s) + (timeOfDay(schedule) && `, counted from ${timeOfDay(schedule)} UTC`),
    Keeps: Object.entries(keep).flatMap(([rule, count]) => (count ? [`${count} ${rule}`] : [])).join(", "),
    "Keeps the authority": schedule.keeps_authority ? "yes" : "no, so clients need new folders after a restore; see “quorate backup authority”",
    "Last success": lastSuccess ? date(lastSuccess) : "none",
    "Next run": runningOn ? `running on n${runningOn}` : date(schedule.next_unix_ms),
  };
  return make("dl", { class: "facts" }, ...Object.entries(facts).flatMap(([name, text]) => [make("dt", { text: name }), make("dd", { text })]));
}

/** @param {Schedule | null} schedule */
function show(schedule) {
  if (shown === JSON.stringify(schedule)) return;
  shown = JSON.stringify(schedule);
  const actions = schedule
    ? [actionButton("Back up now", "admin", RUN), actionButton("Replace", "admin", set(schedule)), actionButton("Remove", "admin", REMOVE)]
    : [actionButton("Schedule", "admin", set(null))];
  byId("backups-actions")?.replaceChildren(...actions);
  byId("backup-schedule")?.replaceChildren(schedule ? factsOf(schedule) : make("p", { class: "soft", text: "No backups are scheduled." }));
  fillTable(byId("backup-runs"), RUNS, schedule?.runs ?? [], "None yet.");
}

const load = loader("backups", "status", () => ask("GET", SCHEDULE), show);

export async function updatePage() {
  if (Date.now() - loadedAt < EVERY_MS) return;
  loadedAt = Infinity;
  await load();
  loadedAt = Date.now();
}
