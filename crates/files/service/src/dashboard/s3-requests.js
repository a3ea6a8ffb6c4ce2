// The S3 requests of the S3 page, which the admin port passes on in the user's name.

import { path, send } from "./requests.js";

/**
 * @typedef {{ bucket: string, prefix: string, versions: boolean }} Place
 * @typedef {object} Item A folder, an object, or one of its versions.
 * @property {string} key
 * @property {"folder" | "object" | "marker"} kind
 * @property {number} size
 * @property {number} modified
 * @property {string} version It is empty unless versions are listed.
 * @property {boolean} isLatest
 * @typedef {Record<string, string>} Query
 */

export const PAGE_SIZE = 100;
/** @type {Record<string, Item["kind"]>} */
const KINDS = { CommonPrefixes: "folder", Contents: "object", Version: "object", DeleteMarker: "marker" };

/** @param {string} target `BUCKET` or `BUCKET/KEY` @param {Query} [query] Empty values are left out. */
export function urlOf(target, query = {}) {
  const pairs = Object.entries(query).filter(([, value]) => value).map(([name, value]) => path`${name}=${value}`);
  return path`/dashboard/s3/${target}` + (pairs.length ? `?${pairs.join("&")}` : "");
}

/** The link to a folder of a bucket. @param {string} bucket */
export function hashOf(bucket, prefix = "") {
  return path`#s3/${bucket}/${prefix}`;
}

/** @param {string} url */
async function readXml(url) {
  return new DOMParser().parseFromString(await (await send("GET", url)).text(), "text/xml").documentElement;
}

/** @param {Element} parent @param {string} name */
function textOf(parent, name) {
  return [...parent.children].find(({ localName }) => localName === name)?.textContent ?? "";
}

/** Keys are asked for in URL encoding, because XML cannot hold all of them. @param {Element} parent @param {string} name */
function keyOf(parent, name) {
  return decodeURIComponent(textOf(parent, name).replaceAll("+", " "));
}

/** One page of buckets, and the query of the next one. @param {string} prefix @param {Query} start */
export async function listBuckets(prefix, start) {
  const result = await readXml(urlOf("", { prefix, "max-buckets": String(PAGE_SIZE), ...start }));
  const buckets = [...result.querySelectorAll("Bucket")].map((it) => ({ name: textOf(it, "Name"), created: Date.parse(textOf(it, "CreationDate")) }));
  const token = textOf(result, "ContinuationToken");
  return { buckets, next: token ? { "continuation-token": token } : undefined };
}

/** One page of a folder, and the query of the next one. @param {Place} place @param {Query} start */
export async function listObjects({ bucket, prefix, versions }, start) {
  /** @type {Query} */
  const kind = versions ? { versions: "true" } : { "list-type": "2" };
  const result = await readXml(urlOf(bucket, { ...kind, prefix, delimiter: "/", "encoding-type": "url", "max-keys": String(PAGE_SIZE), ...start }));
  /** @type {Item[]} */
  const items = [...result.children].filter(({ localName }) => localName in KINDS).map((it) => ({
    kind: KINDS[it.localName], key: keyOf(it, "Key") || keyOf(it, "Prefix"), size: Number(textOf(it, "Size")),
    modified: Date.parse(textOf(it, "LastModified")), version: textOf(it, "VersionId"), isLatest: textOf(it, "IsLatest") === "true",
  }));
  /** @type {Query} */
  const next = versions
    ? { "key-marker": keyOf(result, "NextKeyMarker"), "version-id-marker": textOf(result, "NextVersionIdMarker") }
    : { "continuation-token": textOf(result, "NextContinuationToken") };
  items.sort((a, b) => Number(b.kind === "folder") - Number(a.kind === "folder"));
  return { items, next: textOf(result, "IsTruncated") === "true" ? next : undefined };
}

/** `Enabled`, `Suspended`, or the empty string. @param {string} bucket */
export async function versioningOf(bucket) {
  return textOf(await readXml(`${urlOf(bucket)}?versioning`), "Status");
}

/** @param {string} bucket @returns {Promise<{ length: number, fileCount: number }>} */
export async function sizeOf(bucket) {
  return (await (await send("GET", `${urlOf(bucket)}/size`)).json()).ContentSummary;
}
