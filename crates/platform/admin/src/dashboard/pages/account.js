// Shows who is logged in, and leads to the login page once a session has ended.

import { make } from "./dom.js";
import { rights } from "./edits.js";

const LOGIN = "/dashboard/login";

/** @param {HTMLElement} place */
export async function showAccount(place) {
  const { name, in_session: inSession } = await rights();
  if (!inSession) return;
  const logOut = async () => {
    await fetch("/dashboard/logout", { method: "POST" });
    location.assign(LOGIN);
  };
  place.replaceChildren(make("span", { class: "soft", text: name }), make("button", { type: "button", text: "Log out", click: logOut }));
}

/** Call this after the node has refused the stream. */
export async function logInIfNeeded() {
  const answer = await fetch("/dashboard/me").catch(() => null);
  if (answer?.status === 401 || answer?.status === 403) location.assign(LOGIN + location.hash);
}
