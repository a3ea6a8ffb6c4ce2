// Words for the findings that the node has made. The page has no rules of its own.

/**
 * @typedef {{ name: string, severity: "error" | "warning" | "advice", cause: string, next: string, services: string[] }} Finding
 * @typedef {{ findings: Finding[], tolerance: { hosts: number, limited_by: string } | null }} Health
 */

const KINDS = { error: "bad", warning: "warn", advice: "advice" };

/** A node's name keeps its small letter, and a command gets quotes in place of its backticks. @param {string} words */
function sentence(words) {
  const text = words.replace(/`([^`]*)`/g, "“$1”");
  return `${/^(n\d|etcd)/.test(text) ? text : text[0].toUpperCase() + text.slice(1)}.`;
}

/** The findings, the worst first. @param {{ health?: Health }} cluster */
export function troubles({ health }) {
  return (health?.findings ?? []).map(({ name, severity, cause, next, services }) => (
    { name, services, kind: KINDS[severity], word: name.replaceAll("_", " "), text: sentence(cause), next: sentence(next) }));
}

/** How many more hosts may fail. @param {{ health?: Health }} cluster */
export function tolerance({ health }) {
  if (!health?.tolerance) return "";
  const { hosts, limited_by: limit } = health.tolerance;
  return `${hosts || "No"} more ${hosts === 1 ? "host" : "hosts"} may fail (limited by ${limit}).`;
}

/** `n1`, `n1 and n2`, `n1, n2 and n3`. @param {string[]} names */
export function listed(names) {
  return names.length > 1 ? `${names.slice(0, -1).join(", ")} and ${names.at(-1)}` : names[0] ?? "";
}
