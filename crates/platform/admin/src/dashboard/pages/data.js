// Shows stored bytes as text, JSON or hexadecimal.

import { bytes, make, say } from "./dom.js";

const INDENTS_MOST = 40;
/** The format that the user chose last. */
let form = "text";

/** Decodes base64. */
export function unpack(base64) {
  return Uint8Array.from(atob(base64 ?? ""), (letter) => letter.charCodeAt(0));
}

export function pack(raw) {
  let letters = "";
  for (const byte of raw) letters += String.fromCharCode(byte);
  return btoa(letters);
}

/** Shows base64 data, or null. `size` is the full length, which may exceed the part given. */
export function showData(base64, size) {
  const raw = unpack(base64);
  const forms = { text: new TextDecoder().decode(raw), hex: hexdump(raw) };
  const json = asJson(forms.text);
  if (json) forms.json = json;
  if (!forms[form]) form = "text";
  const data = make("pre", { tabindex: 0 });
  const buttons = Object.keys(forms).sort().map((name) => make("button", { type: "button", text: name, click: () => turn(name) }));
  const turn = (name) => {
    form = name;
    data.className = `data mono ${name}`;
    say(data, forms[name] || "(empty)");
    buttons.forEach((button) => button.setAttribute("aria-pressed", String(button.textContent === name)));
  };
  turn(json && form === "text" ? "json" : form);
  const cut = raw.length < size ? `, the first ${bytes(raw.length)} are shown` : "";
  const words = base64 === null ? "no data (null)" : `${bytes(size)} of data${cut}`;
  return [make("div", { class: "over" }, make("h3", { text: words }), make("div", { class: "segments", role: "group", "aria-label": "Shown as" }, ...buttons)), data];
}

/** Indents JSON. It keeps each token as it is, because parsing would round numbers and drop repeated keys. */
function asJson(text) {
  if (!/^\s*[{[]/.test(text)) return null;
  try {
    JSON.parse(text);
  } catch {
    return null;
  }
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.min(depth, INDENTS_MOST))}`;
  return text.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|[{[]\s*[}\]]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") depth += 1;
    if (token === "}" || token === "]") depth -= 1;
    if (token === ":") return ": ";
    if (token === "}" || token === "]") return newLine() + token;
    return token.trim().length === 1 ? token + newLine() : token.trim();
  });
}

/** Formats sixteen bytes per line: offset, hexadecimal and characters. */
export function hexdump(raw) {
  const lines = [];
  for (let at = 0; at < raw.length; at += 16) {
    const row = [...raw.subarray(at, at + 16)];
    const numbers = row.map((byte) => byte.toString(16).padStart(2, "0")).join(" ").padEnd(48);
    lines.push(`${at.toString(16).padStart(6, "0")}  ${numbers} ${row.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : "·")).join("")}`);
  }
  return lines.join("\n");
}
