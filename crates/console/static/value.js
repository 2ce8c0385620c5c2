// Shows a value as text, JSON, YAML, hexadecimal numbers or a Kubernetes object.

import { button, el, fill } from "./dom.js";
import { copyButton, notify } from "./dialog.js";
import { errorText } from "./api.js";
import { diffView } from "./diff.js";
import { equal, hex2, nameText, toText } from "./bytes.js";
import { size } from "./format.js";
import * as json from "./json.js";
import { describe, summaries } from "./kubernetes.js";
import { coloured, looksLikeYaml } from "./syntax.js";

/**
 * The formats in the order of preference, with a function that returns the text, or `null` if it does not fit.
 * @type {[string, (bytes: Uint8Array, description: import("./kubernetes.js").Description) => string | null][]}
 */
const FORMATS = [
  ["Kubernetes", (_, { object }) => object?.text ?? null],
  ["JSON", (bytes) => withJson(bytes, json.toJson)],
  ["Text", toPlainText],
  ["YAML", (bytes) => withJson(bytes, json.toYaml)],
  ["Hex", (bytes) => toHexDump(bytes, HEX_MAX)],
];

/** Bytes of a hex dump, which is four times as long as its value. */
const HEX_MAX = 256 << 10;

function toPlainText(bytes) {
  const text = toText(bytes);
  return text !== null && !/[\x00-\x08\x0e-\x1a\x1c-\x1f]/.test(text) ? text : null;
}

function withJson(bytes, convert) {
  const text = toPlainText(bytes);
  try {
    const node = text === null ? null : json.parse(text);
    return node && convert(node);
  } catch (error) {
    if (json.isLimitError(error)) return null;
    throw error;
  }
}

/**
 * @param {Uint8Array} bytes
 * @param {number} bytesMax
 */
function toHexDump(bytes, bytesMax) {
  const lines = [];
  for (let at = 0; at < Math.min(bytes.length, bytesMax); at += 16) {
    const row = bytes.subarray(at, at + 16);
    const numbers = Array.from(row, hex2).join(" ").padEnd(47).replace(/^(.{23}) /, "$1  ");
    const text = Array.from(row, (byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${numbers}  ${text}`);
  }
  if (bytes.length > bytesMax) lines.push(`… ${size(bytes.length - bytesMax)} more. Download the value to see them.`);
  return lines.join("\n");
}

/** Bytes of a preview. */
const PREVIEW_MAX = 300;

/**
 * Returns the whole text of a value in the best format.
 * @param {Uint8Array} bytes
 * @param {import("./kubernetes.js").Description} description
 */
export function displayText(bytes, description) {
  for (const [, convert] of FORMATS.filter(([name]) => name !== "Hex")) {
    const text = convert(bytes, description);
    if (text !== null) return text;
  }
  return toHexDump(bytes, Infinity);
}

/**
 * Returns an element with the differences between two values.
 * @param {Uint8Array} before
 * @param {Uint8Array} after
 * @param {import("./api.js").Options} [options]
 */
export async function valueDiff(before, after, options) {
  const values = [before, after];
  const descriptions = await describe(values, options);
  const [old, changed] = values.map((bytes, i) => displayText(bytes, descriptions[i]));
  if (old !== changed || equal(before, after)) return diffView(old, changed);
  if (descriptions.some(({ form, object }) => form ?? object?.is_secret)) {
    return el("p", { class: "empty" }, "The values differ only in their encoding or in managedFields, which are not shown.");
  }
  // The formatted texts hide the difference.
  const [oldStored, changedStored] = values.map((bytes) => toPlainText(bytes) ?? toHexDump(bytes, Infinity));
  return diffView(oldStored, changedStored);
}

/**
 * Returns a short text in one line for each value.
 * @param {Uint8Array[]} values
 * @param {import("./api.js").Options} [options]
 */
export async function previews(values, options) {
  return (await summaries(values, options)).map((summary, i) => summary ?? startOf(values[i]));
}

/** @param {Uint8Array} bytes */
function startOf(bytes) {
  let end = Math.min(bytes.length, PREVIEW_MAX);
  // Does not separate the bytes of a character.
  while (end > 0 && (bytes[end] & 0xc0) === 0x80) end -= 1;
  const text = toPlainText(bytes.subarray(0, end))?.replace(/\s+/g, " ");
  return text === undefined ? `binary, ${size(bytes.length)}` : `${text}${end < bytes.length ? "…" : ""}`;
}

/**
 * Returns an element with a long text. It consists of blocks, and the browser only computes the layout of the visible
 * ones, so that a megabyte does not block the page. The whole text can still be searched and selected.
 */
export function longText(text, attributes) {
  const blocks = [];
  for (let at = 0; at < text.length;) {
    let end = Math.min(at + BLOCK, text.length);
    const line = text.indexOf("\n", end);
    if (line >= 0 && line - end < BLOCK) end = line + 1;
    // Does not separate the two halves of a character.
    else if (end < text.length && /[\udc00-\udfff]/.test(text[end])) end += 1;
    blocks.push(el("span", { class: "block" }, text.slice(at, end)));
    at = end;
  }
  return el("pre", { class: "value", tabindex: 0, oncopy: copySelection, ...attributes }, blocks.length > 1 ? blocks : text);
}

/** The longest text with line numbers and colours. More elements would block the page. */
const [NUMBERED_CHARACTERS_MAX, NUMBERED_LINES_MAX] = [100_000, 3000];

/**
 * Like `longText`, with line numbers, and with colours for JSON and YAML.
 * @param {string} text
 * @param {string} format
 */
function numberedText(text, format) {
  const element = longText(text, { "aria-label": `Value as ${format}` });
  const lines = format !== "Hex" && text.length <= NUMBERED_CHARACTERS_MAX && text.split(/(?<=\n)/);
  if (!lines || lines.length > NUMBERED_LINES_MAX) return element;
  const hasColours = format !== "Text" || looksLikeYaml(text);
  element.classList.add("numbered");
  return fill(element, lines.map((line) => el("span", { class: "line" }, hasColours ? coloured(line) : line)));
}

/** Copies the selected text of an element. The browser would add line breaks between the blocks of a long line. */
function copySelection(event) {
  const range = getSelection().getRangeAt(0);
  if (!event.currentTarget.contains(range.commonAncestorContainer)) return;
  event.clipboardData.setData("text/plain", range.toString());
  event.preventDefault();
}

/** Characters of a block of a long text. */
const BLOCK = 8192;

/** The formats that the user has chosen last. Each is for values of the same kind, which have the same formats. */
const preferred = new Map();

/**
 * Returns an element that shows a value, with buttons for its formats. A secret is hidden until the user clicks.
 * @param {Uint8Array} bytes
 * @param {import("./kubernetes.js").Description} description
 * @param {string} fileName
 */
export function valueView(bytes, description, fileName) {
  if (!bytes.length) return el("p", { class: "empty" }, "The value is empty.");
  const texts = new Map();
  const text = (format) => {
    if (!texts.has(format)) texts.set(format, FORMATS.find(([name]) => name === format)[1](bytes, description));
    return texts.get(format);
  };
  const hasSecrets = Boolean(description.object?.is_secret);
  const isText = !hasSecrets && !description.form && toPlainText(bytes) !== null;
  // All other formats need text.
  const isCandidate = { Hex: !hasSecrets, Kubernetes: true };
  const candidates = FORMATS.filter(([name]) => isCandidate[name] ?? isText);
  const names = candidates.map(([name]) => name).filter((name) => name === "Hex" || text(name) !== null);
  const kind = names.join();
  const content = el("div", { class: "content" });
  const buttons = names.map((name) => button(name, () => show(name, true)));
  const show = (format, isChoice) => {
    if (isChoice) preferred.set(kind, format);
    buttons.forEach((control, i) => control.setAttribute("aria-pressed", String(names[i] === format)));
    fill(content, numberedText(text(format), format));
  };
  const reveal = hasSecrets && button("Show secret values", () => describe([bytes], { showSecrets: true }).then(([{ object }]) => {
    texts.set("Kubernetes", object.text);
    show("Kubernetes");
    reveal.remove();
  }, (error) => notify(errorText(error))));
  show((!hasSecrets && preferred.get(kind)) || names[0]);
  return el("div", { class: "value-view" },
    el("div", { class: "bar" },
      el("div", { role: "group", "aria-label": "Format", class: "segments" }, buttons),
      el("span", { class: "grow" }),
      reveal,
      isText && copyButton("Copy value", () => toText(bytes)),
      button("Download", () => download([bytes], fileName))),
    content);
}

/** Saves data as a file of the user. */
export function download(parts, fileName) {
  const url = URL.createObjectURL(new Blob(parts));
  el("a", { href: url, download: fileName }).click();
  setTimeout(() => URL.revokeObjectURL(url), 60_000);
}

/** Returns a name for the download of a key or folder. */
export function fileName(key) {
  return nameText(key).split("/").filter(Boolean).at(-1)?.replace(/[^\w.-]/g, "_") ?? "value";
}
