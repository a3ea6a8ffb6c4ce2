// Lists the watchers of a znode or of keys. Each node knows only its own clients' watches, so all are asked.

import { fetchWithKey } from "./session.js";

/** Returns each node's watches, their total, and a note about nodes that did not answer. */
export async function askWatches(place) {
  const { nodes } = await fetchWithKey(`/dashboard/watches/${place}`).then((answer) => answer.json()).catch(() => ({}));
  if (!nodes) return { lists: [], total: 0, silence: "The node does not answer; try again." };
  const told = Object.entries(nodes).map(([node, answer]) => ({ node: `n${node}`, ...answer }));
  const lists = told.filter(({ watches }) => watches);
  const silent = told.filter(({ watches }) => !watches).map(({ node }) => node);
  return { lists, total: lists.reduce((sum, { total }) => sum + total, 0), silence: silent.length ? `${silent.join(", ")} did not answer` : "" };
}
