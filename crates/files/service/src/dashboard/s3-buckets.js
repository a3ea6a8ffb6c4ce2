// The list of buckets, and the actions on a bucket.

import { actionButton } from "./actions.js";
import { bytes, date, fillTable, make, whole } from "./dom.js";
import { send } from "./requests.js";
import { hashOf, sizeOf, urlOf } from "./s3-requests.js";

/** @typedef {import("./actions.js").Action} Action */

/** @type {Action} */
export const CREATE = {
  title: "Create a bucket",
  fields: [{ name: "name", label: "Name", hint: "3 to 63 of a-z, 0-9, dots and hyphens." }],
  commands: ({ name }) => [["aws", "s3", "mb", `s3://${name || "NAME"}`]],
  async run({ name }) {
    if (name.includes("/")) throw new Error("A bucket's name has no slash.");
    await send("PUT", urlOf(name));
  },
};

/** @param {string} bucket @returns {Action} */
function remove(bucket) {
  return {
    title: `Delete the bucket ${bucket}`,
    text: "The bucket must be empty. Its policy and its rules are deleted with it.",
    destroys: true,
    commands: () => [["aws", "s3", "rb", `s3://${bucket}`]],
    run: async () => void await send("DELETE", urlOf(bucket)),
  };
}

/** @param {string} bucket @param {boolean} isOn @returns {Action} */
export function switchVersioning(bucket, isOn) {
  const status = isOn ? "Suspended" : "Enabled";
  return {
    title: `${isOn ? "Suspend" : "Enable"} versioning in ${bucket}`,
    text: isOn ? "The existing versions stay, but new objects are not protected." : "Replaced and deleted objects are kept as versions. The bucket becomes read-only to WebHDFS, for good.",
    destroys: isOn,
    commands: () => [["aws", "s3api", "put-bucket-versioning", "--bucket", bucket, "--versioning-configuration", `Status=${status}`]],
    run: async () => void await send("PUT", `${urlOf(bucket)}?versioning`, `<VersioningConfiguration><Status>${status}</Status></VersioningConfiguration>`),
  };
}

/** Shows the sizes one after another, which leaves the browser's few connections to the user. @param {HTMLElement | null} table @param {{ name: string, created: number }[]} buckets */
export async function showBuckets(table, buckets) {
  const rows = buckets.map((bucket) => ({ ...bucket, size: make("span", { text: "…" }), files: make("span", { text: "…" }) }));
  /** @type {import("./actions.js").Columns<typeof rows[0]>} */
  const columns = [
    ["Bucket", ({ name }) => make("a", { href: hashOf(name), text: name }), "wide"],
    ["Files", ({ files }) => files, "right"],
    ["Size", ({ size }) => size, "right"],
    ["Created", ({ created }) => date(created)],
    ["", ({ name }) => actionButton("Delete", "s3", remove(name)), "right"],
  ];
  fillTable(table, columns, rows, "There is no bucket.");
  for (const { name, size, files } of rows) {
    if (!size.isConnected) return;
    const summary = await sizeOf(name).catch(() => undefined);
    size.textContent = summary ? bytes(summary.length) : "–";
    files.textContent = summary ? whole(summary.fileCount) : "–";
  }
}
