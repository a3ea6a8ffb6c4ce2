// Shows the session's key, which data and changes need besides the cookie.

/** Where the login page keeps the key. */
const SESSION_KEY = "quorate-session-key";
const TICKET = "x-quorate-ticket";

/** @param {string} path @param {RequestInit & { headers?: Record<string, string> }} [options] */
export function fetchWithKey(path, options = {}) {
  return fetch(path, { ...options, headers: { ...options.headers, "x-quorate-session-key": localStorage.getItem(SESSION_KEY) ?? "" } });
}

export function forgetKey() {
  localStorage.removeItem(SESSION_KEY);
}

/** A URL that this browser can open for a minute without the key. Without a session, none is needed. @param {string} path */
export async function withTicket(path) {
  const answer = await fetchWithKey(path, { method: "HEAD", headers: { [TICKET]: "1" } }).catch(() => null);
  const ticket = answer?.headers.get(TICKET);
  return ticket ? `${path}${path.includes("?") ? "&" : "?"}ticket=${ticket}` : path;
}
