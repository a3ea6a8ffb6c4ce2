// Shows who is logged in, and notices when that changes.

import { make } from "./dom.js";
import { rights } from "./edits.js";
import { hasGrant } from "./requests.js";
import { forgetKey } from "./session.js";

const LOGIN = "/dashboard/login";
const CHECK_EVERY_MS = 10_000;

/** @param {HTMLElement} place */
export async function showAccount(place) {
  const { name, in_session: inSession } = await rights();
  if (!inSession) return;
  const logOut = async () => {
    await fetch("/dashboard/logout", { method: "POST" });
    forgetKey();
    location.assign(LOGIN);
  };
  place.replaceChildren(make("span", { class: "soft", text: name }), make("button", { type: "button", text: "Log out", click: logOut }));
  // Another tab has logged in or out.
  addEventListener("storage", checkLogin);
  setInterval(() => document.hidden || checkLogin(), CHECK_EVERY_MS);
}

/** Leads to the login page if the session has ended. Loads the page again if it was drawn for another user, or for other pages. */
export async function checkLogin() {
  const answer = await fetch("/dashboard/me").catch(() => null);
  if (answer?.status === 401 || answer?.status === 403) location.assign(LOGIN + location.hash);
  if (!answer?.ok) return;
  const [before, now] = await Promise.all([rights(), answer.json()]);
  if (before.name !== now.name || hasGrant(before, "status") !== hasGrant(now, "status")) location.reload();
}
