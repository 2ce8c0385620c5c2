// Shows an action as a command for etcdctl, with correct quotes for the shell.

import { el } from "./dom.js";
import { copyButton } from "./dialog.js";
import { ALL_KEYS, EMPTY, equal, hex2, prefixEnd, toText } from "./bytes.js";

/**
 * Returns bytes as a word of the shell (bash, zsh). An argument cannot contain a zero byte.
 * @param {Uint8Array} bytes
 */
export function quote(bytes) {
  const text = toText(bytes);
  if (!bytes.length) return "''";
  if (text !== null && /^(?!=)[\w@%+=:,./-]+$/.test(text)) return text;
  if (text !== null && !/\p{C}/u.test(text)) return `'${text.replaceAll("'", "'\\''")}'`;
  return `$'${Array.from(bytes, escapeByte).join("")}'`;
}

function escapeByte(byte) {
  if (byte === 0x27 || byte === 0x5c) return `\\${String.fromCharCode(byte)}`;
  if (byte === 0x0a) return "\\n";
  return byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : `\\x${hex2(byte)}`;
}

/** Returns a command with arguments as bytes. A dash at the start of an argument would mean a flag. */
export function command(words, args = [], flags = "") {
  const needsDashes = args.some((arg) => arg[0] === 0x2d);
  if (args.some((arg) => arg.includes(0))) return transaction([words, flags].filter(Boolean).join(" "), args);
  return ["etcdctl", words, flags, needsDashes && "--", ...args.map(quote)].filter(Boolean).join(" ");
}

/** Returns a command for keys with zero bytes: transactions read their requests from the input, with escape sequences. */
function transaction(words, args) {
  const quoted = args.map((arg) =>
    `"${Array.from(arg, (byte) => (byte === 0x22 ? '\\"' : escapeByte(byte).replace("\\'", "'"))).join("")}"`);
  return `etcdctl txn <<'END'\n\n${words} ${quoted.join(" ")}\n\n\nEND`;
}

/**
 * @param {Uint8Array} key
 * @param {number} revision
 */
export function getCommand(key, revision) {
  return command("get", [key], revision ? `--rev=${revision}` : "");
}

/** Bytes of the longest argument that Linux accepts. */
const ARGUMENT_MAX = (128 << 10) - 1;

/**
 * Returns a command that writes a key. Without a flag for its lease, the key becomes permanent.
 * @param {Uint8Array} key
 * @param {Uint8Array} value
 */
export function putCommand(key, value, flags = "") {
  if (value.length <= ARGUMENT_MAX || key.includes(0) || value.includes(0)) return command("put", [key, value], flags);
  // This limit does not apply to builtins of the shell, and etcdctl reads a missing value from stdin.
  return `${command("put", [key], flags)} < <(printf %s ${quote(value)})`;
}

/**
 * Returns commands that write a key with a new lease.
 * @param {Uint8Array} key
 * @param {Uint8Array} value
 * @param {number} seconds
 */
export function putWithLeaseCommand(key, value, seconds) {
  const grant = `lease=$(etcdctl lease grant ${seconds} -w simple | cut -d ' ' -f 2)`;
  // The shell expands no variables in the input of a transaction.
  const put = putCommand(key, value, "--lease=$lease")
    .replace(/^etcdctl txn <<'END'/, () => `sed "s/[$]lease/$lease/" <<'END' | etcdctl txn`);
  return `${grant} && ${put}`;
}

/** Returns a command for all keys with a prefix. */
export function prefixCommand(words, prefix, flags = "") {
  if (!prefix.length) return `etcdctl ${words} --prefix ${flags} ''`.replace("  ", " ");
  if (prefix.includes(0)) return command(words, [prefix, prefixEnd(prefix)], flags);
  return command(words, [prefix], `--prefix ${flags}`.trim());
}

/**
 * Returns a command that restores a key or a range as it was at a revision. For a name with a zero byte, there is none: the
 * shell would shorten it, and so restore other keys.
 */
export function undoCommand(key, rangeEnd, revision, flags = "") {
  const prefix = equal(key, ALL_KEYS) && equal(rangeEnd, ALL_KEYS) ? EMPTY : key;
  if (prefix.includes(0)) return null;
  return command("undo", [prefix], `${rangeEnd.length ? "--prefix " : ""}--revision ${revision}${flags}`).replace("etcdctl", "quoratectl");
}

/** Characters of a command that are shown. A copy contains all. */
const SHOWN_MAX = 300;

/**
 * Returns an element with a command and a button that copies it.
 * @param {string} text
 */
export function commandLine(text) {
  const shown = text.length > SHOWN_MAX ? `${text.slice(0, SHOWN_MAX)}…` : text;
  return el("div", { class: "command" },
    el("code", { tabindex: 0, "aria-label": "Command" }, shown), copyButton("Copy", text, { "aria-label": "Copy command" }));
}

