// Decodes protobuf messages without their definition.

import { toText } from "./bytes.js";

/**
 * Returns the fields of a message as `{number, value}`; `null` if the bytes are no message.
 * @param {Uint8Array} bytes
 */
export function fields(bytes) {
  const found = [];
  let at = 0;
  const varint = () => {
    let value = 0n;
    for (let shift = 0n; shift < 70n; shift += 7n) {
      if (at >= bytes.length) return null;
      const byte = bytes[at];
      at += 1;
      value |= BigInt(byte & 0x7f) << shift;
      if (byte < 0x80) return value;
    }
    return null;
  };
  while (at < bytes.length) {
    const tag = varint();
    if (tag === null || tag >> 3n === 0n || tag > 0xffffffffn) return null;
    const number = Number(tag >> 3n);
    const type = Number(tag & 7n);
    let value;
    if (type === 0) value = varint();
    else if (type === 2) {
      const length = varint();
      if (length === null || Number(length) > bytes.length - at) return null;
      value = bytes.subarray(at, at + Number(length));
      at += value.length;
    } else if (type === 1 || type === 5) {
      const length = type === 1 ? 8 : 4;
      if (bytes.length - at < length) return null;
      const view = new DataView(bytes.buffer, bytes.byteOffset + at, length);
      value = type === 1 ? view.getBigUint64(0, true) : BigInt(view.getUint32(0, true));
      at += length;
    } else return null;
    if (value === null) return null;
    found.push({ number, value });
  }
  return found;
}

/** Returns the text of a field, or `null` if it is no text. */
export function string(value) {
  if (!(value instanceof Uint8Array)) return null;
  const text = toText(value);
  return text !== null && !/[\x00-\x08\x0e-\x1f]/.test(text) ? text : null;
}
