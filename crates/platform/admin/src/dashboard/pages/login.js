// The login page: exchanges a token, or the code in a link, for a session.

const LINK = "#link=";

/** @param {Record<string, string>} headers @param {string} ifUnknown */
async function logIn(headers, ifUnknown) {
  let cause = "The node does not answer.";
  try {
    const answer = await fetch("/dashboard/session", { method: "POST", headers });
    if (answer.ok) {
      localStorage.setItem("quorate-session-key", (await answer.json()).key);
      return location.replace(`/${location.hash}`);
    }
    cause = answer.status === 401 ? ifUnknown : (await answer.json()).error;
  } catch {
    // The first cause stands.
  }
  document.getElementById("error")?.replaceChildren(cause);
}

function followLink() {
  if (!location.hash.startsWith(LINK)) return;
  const code = encodeURIComponent(location.hash.slice(LINK.length));
  history.replaceState(null, "", location.pathname);
  logIn({ "x-quorate-link": code }, "This link was used before, or has expired. Run quorate dashboard again.");
}

document.getElementById("login")?.addEventListener("submit", (event) => {
  event.preventDefault();
  const token = document.querySelector("input")?.value.trim() ?? "";
  logIn({ authorization: `Bearer ${token.replace(/[^ -~]/g, "?")}` }, "The cluster does not accept this token.");
});
addEventListener("hashchange", followLink);
followLink();
