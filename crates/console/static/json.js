// Formats JSON without changing it: `JSON.parse` would round large numbers and drop repeated names.

/** A token: a text, a number, a word or a sign, after spaces. */
const TOKEN = /[ \t\r\n]*("[^"\\\x00-\x1f]*(?:\\(?:["\\/bfnrt]|u[\da-fA-F]{4})[^"\\\x00-\x1f]*)*"|-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?|true|false|null|[{}[\]:,])/y;

/**
 * Parses a text to nodes: `{text}` for a scalar, `{items: [...]}` for an array, and `{members: [[name, node], ...]}` for an
 * object. Returns `null` if the text is not JSON, or is only a number or word.
 * @param {string} text
 */
export function parse(text) {
  return /^\s*[[{"]/.test(text) ? read(text).root ?? null : null;
}

/**
 * Returns the position of the first error in a text that is not JSON, and otherwise -1.
 * @param {string} text
 */
export function errorPosition(text) {
  return read(text).error ?? -1;
}

/** Returns `{root}`, or `{error}` with the position of the first error. */
function read(text) {
  let token = "";
  let start = 0;
  TOKEN.lastIndex = 0;
  const next = () => {
    const end = TOKEN.lastIndex;
    token = TOKEN.exec(text)?.[1] ?? "";
    start = token ? TOKEN.lastIndex - token.length : end + text.slice(end).search(/[^ \t\r\n]|$/);
  };
  next();
  const root = {};
  // A stack instead of recursion, because values can be nested deeply.
  /** @type {{members?: [string, object][], items?: object[]}[]} */
  const stack = [];
  let node = root;
  for (;;) {
    if (token === "{") stack.push(Object.assign(node, { members: [] }));
    else if (token === "[") stack.push(Object.assign(node, { items: [] }));
    else if (/^["\-\dtfn]/.test(token)) node.text = token;
    else return { error: start };
    next();
    // Closes the containers that end here.
    while (stack.length && token === (stack.at(-1).members ? "}" : "]")) {
      stack.pop();
      next();
    }
    const parent = stack.at(-1);
    if (!parent) return start === text.length ? { root } : { error: start };
    if ((parent.members ?? parent.items).length) {
      if (token !== ",") return { error: start };
      next();
    }
    // Creates the node of the next value.
    node = {};
    if (parent.items) parent.items.push(node);
    else {
      const name = token;
      if (name[0] !== '"') return { error: start };
      next();
      if (token !== ":") return { error: start };
      next();
      parent.members.push([name, node]);
    }
  }
}

/**
 * Returns whether an error means that a value is nested too deeply, or that a text is too long. Firefox throws its own type of
 * error for the depth.
 */
export function isLimitError(error) {
  return ["RangeError", "InternalError"].includes(error.name);
}

/** Returns nodes as JSON with a line for each member and item. */
export function toJson(node, indent = "") {
  const children = node.members ?? node.items;
  if (!children) return node.text;
  const [open, close] = node.members ? "{}" : "[]";
  if (!children.length) return open + close;
  const inner = `${indent}  `;
  const lines = children.map((child) =>
    inner + (node.members ? `${child[0]}: ${toJson(child[1], inner)}` : toJson(child, inner)));
  return `${open}\n${lines.join(",\n")}\n${indent}${close}`;
}

/** Returns nodes as JSON in one line, with `space` after commas and colons. */
function toLine(node, space) {
  const children = node.members ?? node.items;
  if (!children) return node.text;
  const [open, close] = node.members ? "{}" : "[]";
  const parts = children.map((child) => (node.members ? `${child[0]}:${space}${toLine(child[1], space)}` : toLine(child, space)));
  return open + parts.join(`,${space}`) + close;
}

/**
 * Returns JSON in one line as a text with a line for each member and item, and `join`, a function that reverses this after the
 * text was changed. Returns `null` for other texts, for values without members or items, and if the result of `join` would
 * have other spaces. `join` returns `null` for a text that is not JSON, or that contains a different value.
 * @param {string} text
 */
export function split(text) {
  const line = text.trimEnd();
  const node = line.includes("\n") ? null : parse(line);
  if (!(node?.members ?? node?.items)?.length) return null;
  try {
    const space = ["", " "].find((one) => toLine(node, one) === line);
    if (space === undefined) return null;
    const join = (changed) => {
      const next = parse(changed);
      return next && isVersion(next, node) ? toLine(next, space) + text.slice(line.length) : null;
    };
    return { text: toJson(node), join };
  } catch (error) {
    if (isLimitError(error)) return null;
    throw error;
  }
}

/**
 * Returns true if a node can be an edited version of another one: objects have the name or the value of a member in common.
 * The first items of arrays decide, because the others are similar.
 */
function isVersion(node, other) {
  if (node.items && other.items) {
    return !node.items.length || !other.items.length || isVersion(node.items[0], other.items[0]);
  }
  if (node.members && other.members) {
    const parts = new Set(other.members.flatMap(([name, value]) => [name, toLine(value, "")]));
    return !node.members.length || !parts.size
      || node.members.some(([name, value]) => parts.has(name) || parts.has(toLine(value, "")));
  }
  return Boolean(node.text && other.text);
}

/** Returns nodes as YAML, which is easier to read. Lists have the indentation of kubectl. */
export function toYaml(node, indent = "") {
  const children = node.members ?? node.items;
  if (!children) return scalar(node.text, indent);
  if (!children.length) return node.members ? "{}" : "[]";
  return children.map((child) => {
    const value = node.members ? child[1] : child;
    const inner = node.members && value.items ? indent : `${indent}  `;
    const text = toYaml(value, inner);
    const isBlock = (value.members ?? value.items)?.length;
    if (!node.members) return `${indent}- ${isBlock ? text.slice(inner.length) : text}`;
    return `${indent}${word(child[0])}:${isBlock ? `\n${text}` : ` ${text}`}`;
  }).join("\n");
}

/** Texts that YAML would read as a number or a time, and words with a meaning. */
const NUMBER = /^[-+]?(0[xob][\da-f_]+|\.?\d[\d_]*\.?[\d_]*(e[-+]?\d+)?|\d+(:\d+)+(\.\d*)?|\.inf|\.nan)$|^\d{4}-\d\d?-\d/i;
const WORD = /^(|~|null|true|false|yes|no|on|off|y|n|<<|=)$/i;

/** Texts with characters that have a meaning in YAML at their position. */
const INDICATOR = /^[\s,[\]{}#&*!|>'"%@`]|^[-?:](\s|$)|^(---|\.\.\.)|[\s:]$|:\s|\s#/;

/** Returns a scalar. Texts with several lines become a block with this indentation. */
function scalar(text, indent) {
  if (text[0] !== '"') return text;
  const value = JSON.parse(text);
  // Lines with spaces at their end, and control characters, need escape sequences.
  if (!value.includes("\n") || /[^\P{C}\n]| \n|^\s|\n\n$/u.test(value)) return word(text);
  const lines = value.replace(/\n$/, "").split("\n").map((line) => (line ? indent + line : line));
  return `|${value.endsWith("\n") ? "" : "-"}\n${lines.join("\n")}`;
}

/** Returns a text in one line, with the quotes of kubectl if necessary. */
function word(text) {
  const value = JSON.parse(text);
  if (/[\p{C}\p{Zl}\p{Zp}]/u.test(value) || NUMBER.test(value) || WORD.test(value)) return text;
  return INDICATOR.test(value) ? `'${value.replaceAll("'", "''")}'` : value;
}
