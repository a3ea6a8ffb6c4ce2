// The dialog that every action goes through. It shows the equivalent command line, and does nothing until the user submits it.

import { make, say } from "./dom.js";
import { ACTED, account, hasGrant } from "./requests.js";

/**
 * @typedef {Record<string, string>} Values A box that is not ticked has the empty string.
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label
 * @property {"text" | "password" | "number" | "checkbox" | "file" | "lines"} [type]
 * @property {string[]} [choices]
 * @property {string} [value]
 * @property {string} [hint]
 * @property {boolean} [optional]
 * @property {number} [least]
 * @typedef {object} Action
 * @property {string} title
 * @property {string} [text] What the action does.
 * @property {boolean} [destroys] Whether the text is a warning.
 * @property {string} [confirmation] What the user must type first.
 * @property {Field[]} [fields]
 * @property {(values: Values) => string} [warning] What speaks against these values in this cluster, if anything.
 * @property {(values: Values, files: File[]) => string[][]} commands
 * @property {(values: Values, files: File[], report: (progress: string) => void) => Promise<Node[] | void>} run It may return a result to show.
 */
/** @template Row @typedef {[string, (row: Row) => string | Node, string?][]} Columns */

const COMMANDS_SHOWN = 5;

/** Makes text one word for a shell. Invisible characters are spelled out, as bash and zsh read them. @param {string} word */
export function quote(word) {
  if (/^[\w@%+:,./-][\w@%+=:,./-]*$/.test(word)) return word;
  if (!/\p{C}/u.test(word)) return `'${word.replaceAll("'", "'\\''")}'`;
  const spell = (/** @type {string} */ letter) => [...new TextEncoder().encode(letter)].map((byte) => `\\x${byte.toString(16).padStart(2, "0")}`).join("");
  return `$'${word.replace(/[\p{C}'\\!]/gu, spell)}'`;
}

/** The flags whose values are not empty. @param {Record<string, string | undefined>} values */
export function flags(values) {
  return Object.entries(values).flatMap(([name, value]) => {
    if (!value) return [];
    return value.startsWith("-") ? [`--${name}=${value}`] : [`--${name}`, value];
  });
}

/** The lines of a field that are not empty. @param {string} text */
export function linesOf(text) {
  return text.split("\n").map((line) => line.trim()).filter(Boolean);
}

/** A number, or `undefined` for an empty field. @param {string} text */
export function numberOf(text) {
  return text ? Number(text) : undefined;
}

/** Text that one click selects, under a title. @param {string} title @param {string} text */
export function copyable(title, text) {
  return make("div", {}, make("h3", { text: title }), make("pre", { class: "data mono copyable", tabindex: 0, text }));
}

/** @param {Field} field */
function control({ name, label, type = "text", choices, value = "", hint, optional, least = 1 }) {
  const common = { name, required: !optional && type !== "checkbox", autocomplete: type === "password" ? "new-password" : "off", spellcheck: "false" };
  let input = make("input", { ...common, type, value: type === "checkbox" ? "yes" : value, min: type === "number" && least, multiple: type === "file" });
  if (type === "lines") input = make("textarea", { ...common, rows: 3, class: "mono", text: value });
  if (choices) input = make("select", { name }, ...choices.map((text) => make("option", { text, selected: text === value })));
  return make("label", { class: type }, make("span", { text: label }), input, hint ? make("small", { class: "soft", text: hint }) : null);
}

/** @param {string} verb @param {Action} action */
function openDialog(verb, action) {
  const { title, text, destroys, confirmation, fields = [] } = action;
  const command = copyable("The same on the command line", "");
  const outcome = make("p", { role: "alert" });
  const warning = make("p", { class: "warning", role: "status" });
  const submit = make("button", { type: "submit", class: destroys ? "primary danger" : "primary", text: verb });
  const cancel = make("button", { type: "button", text: "Cancel", autofocus: destroys && !confirmation && !fields.length, click: () => dialog.close() });
  const asked = confirmation ? [...fields, { name: "confirmation", label: `Type ${confirmation} to confirm` }] : fields;
  const form = make("form", { class: "stack" }, text ? make("p", { class: destroys ? "warning" : "soft", text }) : null, ...asked.map(control),
    warning, command, outcome, make("div", { class: "bar end" }, cancel, submit));
  const dialog = make("dialog", { class: "card", "aria-label": title, close: () => dialog.remove() }, make("h2", { text: title }), form);
  let isRunning = false;

  /** @returns {[Values, File[]]} */
  const read = () => {
    const data = new FormData(form);
    const files = [...data.values()].flatMap((value) => (value instanceof File && value.name ? [value] : []));
    return [Object.fromEntries(asked.map(({ name }) => [name, String(data.get(name) ?? "")])), files];
  };
  const update = () => {
    const lines = action.commands(...read()).map((words) => words.map(quote).join(" "));
    const more = lines.length > COMMANDS_SHOWN ? [`# and ${lines.length - COMMANDS_SHOWN} more`] : [];
    say(command.lastChild, [...lines.slice(0, COMMANDS_SHOWN), ...more].join("\n"));
    say(warning, action.warning?.(read()[0]) ?? "");
    warning.hidden = !warning.textContent;
    submit.disabled = isRunning || read()[0].confirmation !== confirmation;
  };
  const report = (/** @type {string} */ message, tone = "soft") => Object.assign(outcome, { className: tone, textContent: message });
  const setRunning = (/** @type {boolean} */ value) => {
    isRunning = cancel.disabled = value;
    update();
  };

  form.addEventListener("input", update);
  dialog.addEventListener("cancel", (/** @type {Event} */ event) => isRunning && event.preventDefault());
  form.addEventListener("submit", async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (submit.disabled) return;
    setRunning(true);
    report("Working…");
    try {
      const result = await action.run(...read(), report);
      if (!result) return dialog.close();
      const close = make("button", { type: "button", text: "Close", click: () => dialog.close() });
      form.replaceWith(make("div", { class: "stack result" }, ...result, make("div", { class: "bar end" }, close)));
      close.focus();
    } catch (error) {
      report(/** @type {Error} */ (error).message, "error");
    } finally {
      setRunning(false);
      dispatchEvent(new Event(ACTED));
    }
  });
  update();
  document.body.append(dialog);
  dialog.showModal();
}

/** A button that opens an action's dialog. It is disabled for a user without the grant. @param {string} verb @param {string} grant @param {Action} action @returns {HTMLElement} */
export function actionButton(verb, grant, action) {
  const button = make("button", { type: "button", class: action.destroys && "danger", text: verb, "aria-label": action.title, disabled: true, click: () => openDialog(verb, action) });
  account().then((user) => {
    button.disabled = !hasGrant(user, grant);
    if (button.disabled) button.title = `This needs the grant “${grant}”.`;
  });
  return button;
}

/** The buttons in a table's last column. @param {(Node | false | undefined)[]} all */
export function buttons(...all) {
  return make("span", { class: "buttons" }, ...all.filter(Boolean));
}

/**
 * Returns the function that loads and shows a page's data, which also runs after each action. It shows only the newest answer,
 * and a failure or a missing grant in the element `NAME-problem`.
 * @template Data
 * @param {string} name
 * @param {string} grant If it is empty, the node decides what the user sees.
 * @param {() => Promise<Data>} load
 * @param {(data: Data) => void} show
 */
export function loader(name, grant, load, show) {
  let newest = 0;
  const reload = async () => {
    const own = ++newest;
    const note = document.getElementById(`${name}-problem`);
    try {
      if (grant && !hasGrant(await account(), grant)) throw new Error(`This needs the grant “${grant}”.`);
      const data = await load();
      if (own !== newest) return;
      show(data);
      say(note, "");
    } catch (error) {
      if (own === newest) say(note, /** @type {Error} */ (error).message);
    }
  };
  addEventListener(ACTED, () => document.getElementById(`${name}-problem`)?.closest("[hidden]") || reload());
  return reload;
}

/** Fails in a cluster that has no users. @param {string} what */
export async function requireUsers(what) {
  if (!(await account()).has_users) throw new Error(`Only a cluster that “quorate init” has made has ${what}.`);
}
