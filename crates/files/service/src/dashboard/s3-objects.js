// The list of a bucket's objects and versions, and the actions on them.

import { actionButton, buttons, copyable, flags } from "./actions.js";
import { bytes, date, fillTable, make } from "./dom.js";
import { Failure, ask, send } from "./requests.js";
import { hashOf, urlOf } from "./s3-requests.js";
import { withTicket } from "./session.js";

/**
 * @typedef {import("./actions.js").Action} Action
 * @typedef {import("./s3-requests.js").Item} Item
 */

/** The limit of a single PUT. */
const UPLOAD_BYTES_MAX = 5 * 2 ** 30;
/** @type {Record<string, number>} */
const LIFETIMES = { "1 hour": 3600, "1 day": 86_400, "7 days": 604_800 };

/** @param {string} bucket @param {string} folder @returns {Action} */
export function upload(bucket, folder) {
  return {
    title: `Upload to ${bucket}/${folder}`,
    fields: [
      { name: "files", label: "Files", type: "file" },
      { name: "prefix", label: "Prefix of the keys", value: folder, optional: true, hint: "End it with a slash to make a folder." },
      { name: "replace", label: "Replace objects that exist", type: "checkbox" },
    ],
    commands: ({ prefix, replace }, files) => (files.length ? files : [{ name: "FILE" }]).map(({ name }) => (
      ["aws", "s3api", "put-object", ...flags({ bucket, key: prefix + name, body: `./${name}`, "if-none-match": replace ? "" : "*" })])),
    async run({ prefix, replace }, files, report) {
      const large = files.find(({ size }) => size > UPLOAD_BYTES_MAX);
      if (large) throw new Error(`${large.name} exceeds ${bytes(UPLOAD_BYTES_MAX)}. Upload it with “aws s3 cp”.`);
      for (const [done, file] of files.entries()) {
        report(`Uploading ${file.name} (${bytes(file.size)}), file ${done + 1} of ${files.length}.`);
        await send("PUT", urlOf(`${bucket}/${prefix}${file.name}`), file, replace ? {} : { "if-none-match": "*" }).catch((error) => {
          const cause = error instanceof Failure && error.status === 412 ? "An object with this key exists." : error.message;
          throw new Error(`${file.name}: ${cause}${done ? ` The files before it were uploaded: ${done}.` : ""}`);
        });
      }
    },
  };
}

/** @param {string} bucket @param {Item} item @returns {Action} */
function download(bucket, { key, version, size }) {
  const url = urlOf(`${bucket}/${key}`, { versionId: version });
  const name = key.split("/").at(-1)?.replace(/^\.*$/, "") || "object";
  return {
    title: `Download ${key}`,
    text: `It has ${bytes(size)}.`,
    commands: () => [["aws", "s3api", "get-object", ...flags({ bucket, key, "version-id": version }), `./${name}`]],
    async run() {
      // A browser does not say why a download was refused.
      await send("HEAD", url);
      make("a", { href: await withTicket(url), download: "" }).click();
    },
  };
}

/** @param {string} bucket @param {Item} item @returns {Action} */
function share(bucket, { key }) {
  return {
    title: `Share ${key}`,
    text: "Anyone who has the link can download the object. It is signed with your S3 key, and ends early if that key or your grant does.",
    fields: [{ name: "lifetime", label: "Valid for", choices: Object.keys(LIFETIMES) }],
    commands: ({ lifetime }) => [["aws", "s3", "presign", `s3://${bucket}/${key}`, "--expires-in", String(LIFETIMES[lifetime])]],
    run: async ({ lifetime }) => [copyable(`Link, valid for ${lifetime}`, (await ask("POST", `${urlOf(`${bucket}/${key}`)}/link/${LIFETIMES[lifetime]}`)).url)],
  };
}

/** @param {string} bucket @param {Item} item @param {string | undefined} versioning @returns {Action} */
function remove(bucket, { key, kind, version }, versioning) {
  const ofObject = versioning === "Enabled" ? "A delete marker hides the object. Its versions stay." : "The object is deleted for good, unless the bucket keeps a version of it.";
  const ofVersion = kind === "marker" ? "Without this marker, the version before it can be the object again." : "This version is deleted for good.";
  return {
    title: version ? `Delete version ${version} of ${key}` : `Delete ${key}`,
    text: version ? ofVersion : ofObject,
    destroys: true,
    commands: () => [["aws", "s3api", "delete-object", ...flags({ bucket, key, "version-id": version })]],
    run: async () => void await send("DELETE", urlOf(`${bucket}/${key}`, { versionId: version })),
  };
}

/** @param {Item} item */
function versionOf({ version, kind, isLatest }) {
  const state = [isLatest && "latest", kind === "marker" && "delete marker"].filter(Boolean).join(", ");
  return make("span", {}, make("code", { text: version }), " ", state && make("span", { class: "chip", text: state }));
}

/** @param {HTMLElement | null} table @param {import("./s3-requests.js").Place} place @param {Item[]} items @param {string | undefined} versioning */
export function showObjects(table, { bucket, prefix, versions }, items, versioning) {
  const nameOf = (/** @type {Item} */ { key }) => key.slice(prefix.lastIndexOf("/") + 1) || "(the folder's own object)";
  /** @type {import("./actions.js").Columns<Item>} */
  const columns = [
    ["Name", (item) => make(item.kind === "folder" ? "a" : "span", { class: "name", href: item.kind === "folder" && hashOf(bucket, item.key), text: nameOf(item) }), "wide"],
    ["Size", ({ kind, size }) => (kind === "object" ? bytes(size) : "–"), "right"],
    ["Modified", ({ kind, modified }) => (kind === "folder" ? "–" : date(modified))],
    ["", (item) => buttons(
      item.kind === "object" && (!versions || item.isLatest) && actionButton("Share", "s3", share(bucket, item)),
      item.kind === "object" && actionButton("Download", "s3", download(bucket, item)),
      item.kind !== "folder" && actionButton("Delete", "s3", remove(bucket, item, versioning))), "right"],
  ];
  if (versions) columns.splice(1, 0, ["Version", versionOf]);
  fillTable(table, columns, items, "There is no object here.");
}
