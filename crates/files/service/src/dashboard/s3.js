// The S3 page and its card. The page's modules load when it is opened.

import { summarize as summarizeFiles } from "./files.js";

/** @param {Parameters<typeof summarizeFiles>[0]} cluster */
export function summarize(cluster) {
  const ports = cluster.nodes.filter(({ ports }) => ports?.s3).length;
  if (!ports) return { state: "off", text: "It is off in the configuration." };
  const files = summarizeFiles(cluster);
  return files.state === "healthy" ? { state: "healthy", text: "It serves the files as objects." } : files;
}

export const GRANT = "s3";

export function openPage() {
  import("./s3-browser.js").then(({ browse }) => browse());
}
