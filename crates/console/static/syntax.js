// Colours for JSON and YAML, and the search for errors in them.

import { el } from "./dom.js";
import * as json from "./json.js";

/** The name of each group is the class of its token. */
const TOKEN = new RegExp([
  /(?<property>"(?:[^"\\]|\\.)*"(?=:)|(?<=^[ -]*)[\w$][\w./-]*(?=:(?:\s|$)))/,
  /(?<string>"(?:[^"\\]|\\.)*"|(?<!\w)'[^']*')/,
  /(?<comment>(?<!\S)#.*)/,
  /(?<literal>(?<=^[ -]*|: )(?:-?\d+(?:\.\d+)?(?:[eE][-+]?\d+)?|true|false|null)(?=,?\s*$| #))/,
].map(({ source }) => source).join("|"), "g");

/** Characters of the longest line with colours. The time for the pattern can grow with the square of the length. */
const LINE_MAX = 1000;

/**
 * Returns the nodes for a line of JSON or YAML.
 * @param {string} line
 */
export function coloured(line) {
  if (line.length > LINE_MAX) return [line];
  const nodes = [];
  let end = 0;
  for (const { 0: token, index, groups } of line.matchAll(TOKEN)) {
    nodes.push(line.slice(end, index), el("span", { class: Object.keys(groups).find((name) => groups[name]) }, token));
    end = index + token.length;
  }
  return [...nodes, line.slice(end)];
}

/**
 * Returns true if the first line with content starts a document, a mapping or a list.
 * @param {string} text
 */
export function looksLikeYaml(text) {
  return /^(---|-|[\w"'./-]+:)(\s|$)/.test(text.match(/^[^#\s].*/m)?.[0] ?? "");
}

/** The parser is loaded at its first use. */
const YAML_PARSER = "./vendor/js-yaml/js-yaml.esm.min.mjs";

/** @param {string} text */
async function yamlError(text) {
  const { loadAll } = await import(YAML_PARSER);
  try {
    loadAll(text);
    return null;
  } catch (error) {
    // Applications define their own tags, such as `!Ref`.
    return /^unknown .*tag/.test(error.reason) ? null : { language: "YAML", position: error.mark?.position ?? 0, reason: error.reason };
  }
}

/**
 * Returns the first error in a text, or `null`. The name of the key and its previous value determine the language.
 * @param {string} text
 * @param {string} name
 * @param {string} before
 * @returns {Promise<{language: string, position: number, reason?: string} | null>}
 */
export async function syntaxError(text, name, before) {
  if (/\.ya?ml$/i.test(name) || (looksLikeYaml(before) && !await yamlError(before))) return yamlError(text);
  const position = json.parse(before) ? json.errorPosition(text) : -1;
  return position < 0 ? null : { language: "JSON", position };
}
