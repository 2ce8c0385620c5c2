// Keys and values are bytes. This file converts them to base64, text, links, and to names that a person can read and type.

const encoder = new TextEncoder();
const strictDecoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

export const EMPTY = new Uint8Array();

/** The end of a range that contains all keys. */
export const ALL_KEYS = new Uint8Array([0]);

/** @param {string} text */
export function fromText(text) {
  return encoder.encode(text);
}

/**
 * Returns the text of bytes, or `null` if they are not UTF-8.
 * @param {Uint8Array} bytes
 */
export function toText(bytes) {
  try {
    return strictDecoder.decode(bytes);
  } catch {
    return null;
  }
}

/** @param {string} text */
export function fromBase64(text) {
  if (!text) return EMPTY;
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let i = 0; i < binary.length; i += 1) bytes[i] = binary.charCodeAt(i);
  return bytes;
}

/** @param {Uint8Array} bytes */
export function toBase64(bytes) {
  const parts = [];
  // `apply` accepts a limited number of arguments.
  for (let i = 0; i < bytes.length; i += 8192) parts.push(String.fromCharCode(...bytes.subarray(i, i + 8192)));
  return btoa(parts.join(""));
}

/** @param {Uint8Array} bytes */
export function toHex(bytes) {
  return Array.from(bytes, hex2).join("");
}

/** @param {number} byte */
export function hex2(byte) {
  return byte.toString(16).padStart(2, "0");
}

export function concat(...parts) {
  const all = new Uint8Array(parts.reduce((length, part) => length + part.length, 0));
  let at = 0;
  for (const part of parts) {
    all.set(part, at);
    at += part.length;
  }
  return all;
}

/**
 * @param {Uint8Array} a
 * @param {Uint8Array} b
 */
export function compare(a, b) {
  const length = Math.min(a.length, b.length);
  for (let i = 0; i < length; i += 1) if (a[i] !== b[i]) return a[i] - b[i];
  return a.length - b.length;
}

/**
 * @param {Uint8Array} a
 * @param {Uint8Array} b
 */
export function equal(a, b) {
  return a.length === b.length && compare(a, b) === 0;
}

/**
 * @param {Uint8Array} bytes
 * @param {Uint8Array} prefix
 */
export function startsWith(bytes, prefix) {
  return bytes.length >= prefix.length && equal(bytes.subarray(0, prefix.length), prefix);
}

/**
 * Returns the end of the range of keys with a prefix.
 * @param {Uint8Array} prefix
 */
export function prefixEnd(prefix) {
  let length = prefix.length;
  while (length > 0 && prefix[length - 1] === 0xff) length -= 1;
  if (length === 0) return ALL_KEYS;
  const end = prefix.slice(0, length);
  end[length - 1] += 1;
  return end;
}

/**
 * Returns the fields of a request for all keys with a prefix. Empty fields would mean an invalid key.
 * @param {Uint8Array} prefix
 */
export function prefixRange(prefix) {
  return { key: toBase64(prefix.length ? prefix : ALL_KEYS), range_end: toBase64(prefixEnd(prefix)) };
}

/**
 * Returns the length of the prefix up to the last slash before the end of a name.
 * @param {Uint8Array} key
 */
export function folderLength(key) {
  for (let i = key.length - 2; i >= 0; i -= 1) if (key[i] === 0x2f) return i + 1;
  return 0;
}

/**
 * Characters that are invisible, or change the order or place of others: control characters, marks of the writing
 * direction, joiners, unusual spaces, private and unassigned characters, and combining characters without a base.
 */
const HIDDEN = /[\p{C}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]|(?! )\p{Zs}|^\p{M}|^ | $|\\/u;

/**
 * Returns the parts of a name: pairs of a text and whether it is an escape sequence. The sequences are `\xNN` for bytes,
 * `\u{N}` for characters, and `\\`. So two different names never look the same.
 * @param {Uint8Array} bytes
 */
export function nameParts(bytes) {
  const parts = [];
  const add = (text, isEscape) => {
    const last = parts.at(-1);
    if (last && last[1] === isEscape) last[0] += text;
    else parts.push([text, isEscape]);
  };
  const text = toText(bytes);
  if (text !== null) {
    if (!HIDDEN.test(text)) return text ? [[text, false]] : [];
    const characters = Array.from(text);
    characters.forEach((character, i) => {
      const isEdge = i === 0 || i === characters.length - 1;
      // An escape sequence is no base for a combining character.
      const followsEscape = parts.at(-1)?.[1] && /\p{M}/u.test(character);
      if (!followsEscape && !HIDDEN.test(isEdge ? character : `a${character}a`)) add(character, false);
      else add(escapeCharacter(character), true);
    });
    return parts;
  }
  for (const byte of bytes) {
    const isPlain = byte > 0x20 && byte < 0x7f && byte !== 0x5c;
    add(isPlain ? String.fromCharCode(byte) : byte === 0x5c ? "\\\\" : `\\x${hex2(byte)}`, !isPlain);
  }
  return parts;
}

function escapeCharacter(character) {
  if (character === "\\") return "\\\\";
  const code = character.codePointAt(0);
  return code < 0x80 ? `\\x${hex2(code)}` : `\\u{${code.toString(16)}}`;
}

/**
 * Returns a name as one text, for labels and fields. `parseName` reverses it.
 * @param {Uint8Array} bytes
 */
export function nameText(bytes) {
  return nameParts(bytes).map(([text]) => text).join("");
}

/**
 * Returns the bytes of a typed name.
 * @param {string} text
 */
export function parseName(text) {
  const parts = [];
  let end = 0;
  for (const match of text.matchAll(/\\x([0-9a-f]{2})|\\u\{([0-9a-f]{1,6})\}|\\\\/gi)) {
    parts.push(fromText(text.slice(end, match.index)));
    if (match[1]) parts.push(new Uint8Array([parseInt(match[1], 16)]));
    else if (match[2]) parts.push(fromText(String.fromCodePoint(Math.min(parseInt(match[2], 16), 0x10ffff))));
    else parts.push(fromText("\\"));
    end = match.index + match[0].length;
  }
  return concat(...parts, fromText(text.slice(end)));
}

/**
 * Returns bytes as a part of a link. Slashes remain readable.
 * @param {Uint8Array} bytes
 */
export function toLink(bytes) {
  return Array.from(bytes, (byte) => {
    const character = String.fromCharCode(byte);
    return /[A-Za-z0-9/_.:@~-]/.test(character) ? character : `%${hex2(byte)}`;
  }).join("");
}

/** @param {string} text */
export function fromLink(text) {
  const parts = text.split(/%([0-9a-f]{2})/i);
  return concat(...parts.map((part, i) => (i % 2 ? new Uint8Array([parseInt(part, 16)]) : fromText(part))));
}
