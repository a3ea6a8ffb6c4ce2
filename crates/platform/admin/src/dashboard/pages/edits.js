// The editor. It previews the diff while the user types, and reports a conflicting version. An edit can be undone until
// another item is selected.

import { make, say } from "./dom.js";
import { hexdump } from "./data.js";
import { compare, steps } from "./compare.js";
import { fetchWithKey } from "./session.js";

/** Longer texts are compared as a whole. */
const LINES_MOST = 400;
let known = null;

/** The user and their rights. Cached once the node has answered. */
export function rights() {
  known ??= fetch("/dashboard/me").then((answer) => (answer.ok ? answer.json() : {})).catch(() => {
    known = null;
    return {};
  });
  return known;
}

/** Sends a change: `{ done, revision }`, or `{ error, moved }`. */
export async function send(edit) {
  try {
    const headers = { "content-type": "application/json", "x-quorate-edit": "1" };
    const answer = await fetchWithKey("/dashboard/edits", { method: "POST", headers, body: JSON.stringify(edit) });
    return await answer.json();
  } catch {
    return { error: "The node did not answer, so the outcome is unknown: check before you try again." };
  }
}

/** Shows the edit buttons, a sign-in link or nothing, depending on the user's rights. */
export async function actions(place, buttons) {
  const { edits, sign_in: signIn } = await rights();
  if (signIn) place.replaceChildren(make("a", { class: "quiet", href: "/dashboard/sign-in", text: "Sign in to edit" }));
  if (edits) place.replaceChildren(...buttons.map(([text, click, kind]) => make("button", { type: "button", class: kind, text, click })));
}

/** Shows a confirmation, with an undo button if `undo` is given. `undo` returns its result. */
export function notice(text, undo, after) {
  const bar = make("div", { class: "notice", role: "status" }, make("span", { text }));
  const back = async () => {
    const result = await undo();
    if (result.error) say(bar.firstChild, `Not undone: ${result.error}`);
    else after();
  };
  if (undo) bar.append(make("button", { type: "button", text: "Undo", click: back }));
  return bar;
}

/** Asks for confirmation before a deletion. */
export function confirm(text, word, act, cancel) {
  const note = make("p", { class: "error", role: "alert" });
  const go = async () => {
    const result = await act();
    if (result?.error) say(note, result.error);
  };
  const yes = make("button", { type: "button", class: "danger", text: word, click: go });
  queueMicrotask(() => yes.focus());
  return make("div", { class: "editor", keydown: (event) => event.key === "Escape" && cancel() }, make("p", { text }), note,
    make("div", { class: "bar" }, yes, make("button", { type: "button", text: "Cancel", click: cancel })));
}

/**
 * A form for bytes, as text or else in hexadecimal. If `name` is given, it labels an extra field for a name.
 * `save(bytes, name)` returns the result. `newest()` fetches the current bytes after a conflict.
 */
export function editor({ before, name = null, save, newest, cancel }) {
  const isText = asText(before) !== null;
  const read = isText ? (text) => new TextEncoder().encode(text) : fromHex;
  let old = before;
  const title = make("input", { type: "text", id: "edit-name", class: "mono", spellcheck: "false", autocomplete: "off" });
  const area = make("textarea", { id: "edit-text", class: "mono", rows: 10, spellcheck: "false", "aria-describedby": "edit-note" });
  const [changes, note] = [make("div", { class: "changes mono", "aria-label": "What will change" }), make("p", { class: "error", id: "edit-note", role: "alert" })];
  const button = make("button", { class: "primary", text: name ? "Create" : "Save" });
  const again = make("button", { type: "button", hidden: true, text: "Compare with the newest" });
  area.value = isText ? asText(before) : toHex(before);

  const look = () => {
    const now = read(area.value);
    const same = now !== null && toHex(now) === toHex(old);
    button.disabled = now === null || (name ? !title.value.trim() : same);
    const shown = (raw) => asText(raw) ?? hexdump(raw);
    if (!name) changes.replaceChildren(...(now === null || same ? [make("span", { class: "soft", text: now === null ? "two digits per byte, 0 to f" : "Nothing is changed yet." })] : drawChanges(shown(old), shown(now))));
  };
  const submit = async (event) => {
    event.preventDefault();
    button.disabled = true;
    const result = await save(read(area.value), title.value.trim());
    if (!result?.error) return;
    say(note, `${result.error[0].toUpperCase()}${result.error.slice(1)}. What you wrote is kept here.`);
    again.hidden = !(result.moved && newest);
    button.disabled = false;
  };
  again.addEventListener("click", async () => {
    old = (await newest()) ?? old;
    again.hidden = true;
    say(note, "");
    look();
  });
  area.addEventListener("input", look);
  title.addEventListener("input", look);
  look();
  queueMicrotask(() => (name ? title : area).focus());
  const keys = (event) => {
    if (event.key === "Escape") cancel();
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) event.target.form.requestSubmit();
  };
  return make("form", { class: "editor", submit, keydown: keys },
    ...(name ? [make("label", { for: "edit-name", text: name }), title] : []),
    make("label", { for: "edit-text", text: isText ? "Data" : "Data, in hexadecimal" }), area,
    ...(name ? [] : [make("h3", { text: "What will change" }), changes]), note,
    make("div", { class: "bar" }, button, again, make("button", { type: "button", text: "Cancel", click: cancel }), make("span", { class: "soft hint", text: "Ctrl+Enter saves, Esc leaves" })));
}

function drawChanges(before, after) {
  const [old, now] = [before.split("\n"), after.split("\n")];
  const lines = old.length > LINES_MOST || now.length > LINES_MOST ? [...old.map((text) => ["-", text]), ...now.map((text) => ["+", text])] : compare(old, now);
  const kinds = { "-": "gone", "+": "come", " ": "", "…": "soft" };
  const words = { "-": "removed: ", "+": "added: " };
  return lines.map(([sign, text], at) => make("div", { class: kinds[sign] },
    make("span", { class: "sign", "aria-hidden": "true", text: sign }), words[sign] && make("span", { class: "hidden", text: words[sign] }), ...marked(lines, at, text)));
}

/** Shows a changed line and highlights the words that differ. */
function marked(lines, at, text) {
  const sign = (i) => lines[i]?.[0];
  const gone = sign(at) === "-" ? at : at - 1;
  const isPair = sign(gone) === "-" && sign(gone + 1) === "+" && sign(gone - 1) !== "-" && sign(gone + 2) !== "+";
  if (!isPair || sign(at) === " ") return [text];
  const [before, after] = [gone, gone + 1].map((i) => lines[i][1].split(/(\W)/).filter(Boolean));
  if (before.length > LINES_MOST || after.length > LINES_MOST) return [text];
  const own = steps(before, after).filter(([kind]) => kind === " " || kind === sign(at));
  return own.map(([kind, word]) => (kind === " " ? word : make("mark", { text: word })));
}

/** Returns null unless the bytes survive a round trip through a text field. */
function asText(raw) {
  try {
    const text = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(raw);
    // A text field normalizes line ends and hides control characters.
    return /[\x00-\x08\x0b-\x1f\x7f]/.test(text) ? null : text;
  } catch {
    return null;
  }
}

function toHex(raw) {
  return [...raw].map((byte) => byte.toString(16).padStart(2, "0")).join(" ");
}

function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 || /[^0-9a-f]/i.test(digits)) return null;
  return Uint8Array.from(digits.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}
