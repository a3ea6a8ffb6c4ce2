// Lists the buckets, or one folder of a bucket. The URL fragment `#s3/BUCKET/PREFIX` selects the folder.

import { actionButton, loader } from "./actions.js";
import { byId, fillTable, make, say } from "./dom.js";
import { account, scopesOf } from "./requests.js";
import { CREATE, showBuckets, switchVersioning } from "./s3-buckets.js";
import { showObjects, upload } from "./s3-objects.js";
import { hashOf, listBuckets, listObjects, versioningOf } from "./s3-requests.js";

/** @typedef {import("./s3-requests.js").Query} Query */

const filter = /** @type {HTMLInputElement} */ (byId("s3-filter"));
const versions = /** @type {HTMLInputElement} */ (byId("s3-versions"));
/** The queries of the pages so far. @type {Query[]} */
let starts = [{}];
/** @type {Query | undefined} */
let nextStart;

function chosen() {
  const [, bucket = "", ...folder] = location.hash.split("/");
  return { bucket: decodeURIComponent(bucket), folder: decodeURIComponent(folder.join("/")) };
}

/** @param {string} bucket @param {string} folder */
function showPath(bucket, folder) {
  const names = folder.split("/").slice(0, -1);
  const steps = names.map((text, i) => make("a", { href: hashOf(bucket, `${names.slice(0, i + 1).join("/")}/`), text }));
  const all = bucket ? [make("a", { href: "#s3", text: "Buckets" }), make("a", { href: hashOf(bucket), text: bucket }), ...steps] : ["Buckets"];
  byId("s3-path")?.replaceChildren(...all.flatMap((step) => [" / ", step]).slice(1));
}

/** Fetches a page, and returns the function that shows it. @returns {Promise<{ next?: Query, show: () => void }>} */
async function fetchPage() {
  if (!(await account()).data) throw new Error("The services' data is hidden: dashboard_data is off.");
  const { bucket, folder } = chosen();
  const start = starts.at(-1) ?? {};
  if (!bucket) {
    const { buckets, next } = await listBuckets(filter.value, start);
    return { next, show: () => showBuckets(byId("s3-list"), buckets) };
  }
  // A user whose grants begin further down cannot list this folder, so the page leads there.
  const here = `${bucket}/${folder}${filter.value}`;
  const scopes = scopesOf(await account(), "s3").map((scope) => (scope.includes("/") ? scope : `${scope}/`));
  const below = scopes.some((scope) => here.startsWith(scope)) ? [] : scopes.filter((scope) => scope.startsWith(here));
  const linkOf = (/** @type {string} */ scope) => make("a", { href: hashOf(bucket, scope.slice(bucket.length + 1)), text: scope });
  if (below.length) return { show: () => fillTable(byId("s3-list"), [["Your grants begin at", linkOf]], below, "") };
  const place = { bucket, prefix: folder + filter.value, versions: versions.checked };
  // A user with a narrow grant may list objects, and not read the bucket's settings.
  const [{ items, next }, versioning] = await Promise.all([listObjects(place, start), versioningOf(bucket).catch(() => undefined)]);
  const show = () => {
    const isOn = versioning === "Enabled";
    const switches = versioning === undefined ? [] : [actionButton(isOn ? "Suspend versioning" : "Enable versioning", "s3", switchVersioning(bucket, isOn))];
    byId("s3-actions")?.replaceChildren(...switches, actionButton("Upload", "s3", upload(bucket, folder)));
    say(byId("s3-note"), versioning === undefined ? "" : `Versioning is ${versioning.toLowerCase() || "off"}.`);
    showObjects(byId("s3-list"), place, items, versioning);
  };
  return { next, show };
}

const load = loader("s3", "s3", fetchPage, ({ next, show }) => {
  nextStart = next;
  byId("s3-next")?.toggleAttribute("disabled", !next);
  byId("s3-previous")?.toggleAttribute("disabled", starts.length === 1);
  show();
});

/** @param {Query[]} pages */
function turn(pages) {
  starts = pages;
  for (const id of ["s3-previous", "s3-next"]) byId(id)?.toggleAttribute("disabled", true);
  load();
}

export function browse() {
  const { bucket, folder } = chosen();
  showPath(bucket, folder);
  say(byId("s3-note"), bucket ? "" : "Files and sizes include old versions and the parts of unfinished uploads.");
  byId("s3-actions")?.replaceChildren(bucket ? actionButton("Upload", "s3", upload(bucket, folder)) : actionButton("Create bucket", "s3", CREATE));
  byId("s3-versions-label")?.toggleAttribute("hidden", !bucket);
  byId("s3-list")?.replaceChildren();
  filter.value = "";
  turn([{}]);
}

for (const control of [filter, versions]) control.addEventListener("change", () => turn([{}]));
byId("s3-next")?.addEventListener("click", () => turn([...starts, nextStart ?? {}]));
byId("s3-previous")?.addEventListener("click", () => turn(starts.slice(0, -1)));
