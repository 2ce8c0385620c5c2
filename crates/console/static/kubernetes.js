// Shows the objects that Kubernetes stores as protobuf like `kubectl get -o yaml`. The names of their fields are in
// kubernetes-fields.js, which is only loaded when such an object is shown.

import { fields, string } from "./protobuf.js";
import { isLimitError, parse, toYaml } from "./json.js";
import { fromText, toBase64, toHex, toText } from "./bytes.js";
import { quote } from "./command.js";

/** The fields of each message, and the message of each `apiVersion kind`; `null` until `prepare` has loaded them. */
let table = null;

/** Loads the names of fields if one of the values needs them. Without them, `objectText` shows numbers. */
export async function prepare(...values) {
  if (table || !values.some((value) => value && isKubernetes(value))) return;
  const source = await import("./kubernetes-fields.js").catch(() => null);
  if (source) table = readTable(source);
}

/** Parses the table. The header of kubernetes-fields.js describes its format. */
function readTable({ KINDS, MESSAGES }) {
  const kinds = new Map();
  for (const line of KINDS.slice(1).split("\n")) {
    const [group, ...words] = line.split(" ");
    for (const [kind, message] of words.map((word) => word.split(":"))) kinds.set(`${group} ${kind}`, Number(message));
  }
  const messages = MESSAGES.slice(1).split("\n").map((line, index) => {
    let last = 0;
    return new Map(line.split(" ").filter(Boolean).map((word) => {
      const [, number, name, flag, type] = word.match(/^(\d*)([^!?:]*)([!?]?):?(.*)$/);
      last = Number(number) || last + 1;
      return [last, { name, flag, type: type.replace("s", String(index)) }];
    }));
  });
  return { kinds, messages };
}

const PREFIX = [0x6b, 0x38, 0x73, 0]; // "k8s\0"

function isKubernetes(bytes) {
  return PREFIX.every((byte, i) => bytes[i] === byte);
}

/**
 * Returns the type and name of an object, and its bytes, from the message `runtime.Unknown`; `null` for other values. Of the
 * objects that are stored as JSON, only secrets are included, with `members` instead of bytes: the others are normal JSON.
 */
function open(bytes) {
  if (!isKubernetes(bytes)) return openJsonSecret(bytes);
  const unknown = bytes.subarray(PREFIX.length);
  const raw = numbered(unknown, 2);
  if (!(raw instanceof Uint8Array)) return null;
  const type = numbered(unknown, 1);
  const metadata = numbered(raw, 1);
  const [apiVersion, kind, name, namespace] = [numbered(type, 1), numbered(type, 2), numbered(metadata, 1), numbered(metadata, 3)]
    .map((value) => string(value) ?? "");
  return { apiVersion, kind, name, namespace, raw };
}

function openJsonSecret(bytes) {
  if (bytes.find((byte) => byte > 0x20) !== 0x7b) return null;
  const source = toText(bytes);
  // Most values are excluded without parsing them.
  if (!source?.includes('"Secret"')) return null;
  const members = parse(source)?.members;
  const value = (node) => (node?.text?.[0] === '"' ? JSON.parse(node.text) : "");
  const [apiVersion, kind] = ["apiVersion", "kind"].map((name) => value(find(members, name)));
  const metadata = find(members, "metadata")?.members;
  if (apiVersion !== "v1" || kind !== "Secret") return null;
  return { apiVersion, kind, name: value(find(metadata, "name")), namespace: value(find(metadata, "namespace")), members };
}

/**
 * Returns the type and name of an object in one line, or `null` for other values.
 * @param {Uint8Array} bytes
 */
export function summary(bytes) {
  const object = open(bytes);
  return object && `${object.apiVersion} ${object.kind} ${object.name}`;
}

/**
 * Returns true if a value is a secret, whose content only appears after a click.
 * @param {Uint8Array} bytes
 */
export function isSecret(bytes) {
  return open(bytes)?.kind === "Secret";
}

/**
 * Returns the command that edits an object, or `null` for other values. Only Kubernetes can check a change.
 * @param {Uint8Array} bytes
 */
export function editCommand(bytes) {
  const object = open(bytes);
  if (!object) return null;
  const { apiVersion, kind, name, namespace } = object;
  const group = apiVersion.includes("/") ? `.${apiVersion.split("/")[0]}` : "";
  const option = namespace && ` --namespace=${quote(fromText(namespace))}`;
  return `kubectl edit ${quote(fromText(`${kind.toLowerCase()}${group}/${name}`))}${option}`;
}

/**
 * Returns an object as YAML, or `null` for other values. The values in a secret are replaced by numbers unless
 * `showSecrets` is set; equal values have the same number, so that differences remain visible.
 */
export function objectText(bytes, { showSecrets = false } = {}) {
  const object = open(bytes);
  if (!object) return null;
  const { apiVersion, kind, raw } = object;
  const members = object.members ?? [
    ...objectMembers(raw, table?.kinds.get(`${apiVersion} ${kind}`)), member("apiVersion", text(apiVersion)), member("kind", text(kind)),
  ];
  const metadata = find(members, "metadata");
  // kubectl does not show these either. They are often longer than the rest.
  if (metadata?.members) metadata.members = metadata.members.filter(([name]) => name !== '"managedFields"');
  try {
    if (kind === "Secret" && !showSecrets) hideSecrets(members, metadata);
    return toYaml(sorted({ members }));
  } catch (error) {
    // JSON can be nested too deeply. Kubernetes does not store such objects.
    if (isLimitError(error)) return "# This object is nested too deeply.";
    throw error;
  }
}

/** Returns the members of an object. Those of an unknown kind have numbers, except the metadata, which all kinds have. */
function objectMembers(raw, message) {
  const found = fields(raw);
  if (!found) return [member("raw", guess(raw, 0))];
  if (message !== undefined) return messageMembers(found, message, 0);
  const metadata = table?.messages[table.kinds.get("v1 Pod")].get(1);
  return [...byNumber(found)].map(([number, values]) => (metadata && number === 1
    ? member(metadata.name, fieldNode(values, metadata.type, 0)) : unknownMember(number, values, 0)));
}

// These functions create the nodes of json.js.
const text = (value) => ({ text: JSON.stringify(value) });
const plain = (value) => ({ text: String(value) });
const member = (name, node) => [JSON.stringify(name), node];
const find = (members, name) => members?.find(([other]) => other === JSON.stringify(name))?.[1];

/** Messages in messages. Those of Kubernetes have fewer than 20 levels; damaged ones could exhaust the stack. */
const DEPTH_MAX = 50;

/** Returns the names and nodes of the fields of a message. Unknown fields have their number as the name. */
function messageMembers(found, index, depth) {
  const known = table.messages[index];
  const stored = byNumber(found);
  const members = [...stored].filter(([number]) => !known.has(number))
    .map(([number, values]) => unknownMember(number, values, depth));
  for (const [number, { name, flag, type }] of known) {
    const values = stored.get(number) ?? [];
    if (!name) {
      // The members of this message belong to the object itself.
      const inner = values.length ? fields(bytesOf(values.at(-1))) : [];
      if (inner && depth < DEPTH_MAX) members.push(...messageMembers(inner, Number(type), depth + 1));
      else members.push(unknownMember(number, values, depth));
      continue;
    }
    if (!values.length && flag !== "!") continue;
    const node = fieldNode(values, type, depth);
    if (flag || !isEmpty(node)) members.push(member(name, node));
  }
  return members;
}

/** Returns true if Kubernetes omits a value in JSON, unless its type is a pointer. */
function isEmpty(node) {
  return node.items?.length === 0 || ['""', "0", "false", "null"].includes(node.text);
}

/** Returns the node of all values of a field. A value that does not fit its type is shown like an unknown one. */
function fieldNode(values, type, depth) {
  if (type[0] === "*") {
    return values.length ? { items: values.map((value) => fieldNode([value], type.slice(1), depth)) } : plain(null);
  }
  if (type[0] === "@") {
    const items = fields(bytesOf(values.at(-1))) ?? [];
    return fieldNode(items.map((item) => item.value), type.slice(1), depth);
  }
  if (type[0] === "%") {
    if (!values.length) return plain(null);
    const entries = new Map(values.map((value) => {
      const entry = fields(bytesOf(value)) ?? [];
      const [key, item] = [1, 2].map((number) => entry.filter((field) => field.number === number).map((field) => field.value));
      return [string(key.at(-1)) ?? "", fieldNode(item, type.slice(1), depth)];
    }));
    return { members: [...entries].map(([name, node]) => member(name, node)) };
  }
  const value = values.at(-1);
  const isBytes = value instanceof Uint8Array;
  const convert = SCALARS[type];
  if (convert) {
    const needsBytes = !["i", "o", "f"].includes(type);
    return (value === undefined || isBytes === needsBytes ? convert(value) : null) ?? guess(value, depth);
  }
  const message = value === undefined ? [] : isBytes && depth < DEPTH_MAX && fields(value);
  return message ? { members: messageMembers(message, Number(type), depth + 1) } : guess(value, depth);
}

/** The conversions of the types in the table, for a value or `undefined`. They return `null` for damaged values. */
const SCALARS = {
  "": (value) => (value ? string(value) !== null && text(string(value)) : text("")) || null,
  i: (value) => plain(BigInt.asIntN(64, value ?? 0n)),
  o: (value) => plain(Boolean(value)),
  f: (value) => plain(new Float64Array(new BigUint64Array([value ?? 0n]).buffer)[0]),
  b: (value) => (value ? text(toBase64(value)) : plain(null)),
  t: (value) => time(value, () => ""),
  u: (value) => time(value, (nanos) => `.${String(nanos / 1000n).padStart(6, "0")}`),
  q: (value) => text(string(numbered(value, 1)) || "0"),
  n: (value) => (numbered(value, 1) ? text(string(numbered(value, 3)) ?? "") : plain(BigInt.asIntN(64, BigInt(/** @type {bigint} */ (numbered(value, 2)) ?? 0n)))),
  j: (value) => {
    const json = toText(bytesOf(numbered(value, 1)));
    return json ? parse(json) ?? text(json) : plain(null);
  },
};

/** Returns a field of an encoded message, or `undefined`. */
function numbered(bytes, number) {
  return fields(bytesOf(bytes))?.findLast((field) => field.number === number)?.value;
}

function bytesOf(value) {
  return value instanceof Uint8Array ? value : new Uint8Array();
}

/** Returns a time in UTC. An empty message is no time. */
function time(value, fraction) {
  if (!value?.length) return plain(null);
  const [seconds, nanos] = [1, 2].map((number) => numbered(value, number) ?? 0n);
  if (typeof seconds !== "bigint" || typeof nanos !== "bigint") return null;
  const date = new Date(Number(BigInt.asIntN(64, seconds)) * 1000);
  return Number.isNaN(date.getTime()) ? null : text(date.toISOString().replace(".000", fraction(nanos)));
}

/** Returns the node of a value without a known type. A value that can be both is a message only if it is no text. */
function guess(value, depth) {
  if (!(value instanceof Uint8Array)) return plain(value ?? null);
  const content = string(value);
  if (content !== null) return text(content);
  const message = depth < DEPTH_MAX && fields(value);
  if (!message) return text(`0x${toHex(value)}`);
  return { members: [...byNumber(message)].map(([number, values]) => unknownMember(number, values, depth + 1)) };
}

/** Returns a field without a known name. It is a list if it is stored several times. */
function unknownMember(number, values, depth) {
  const nodes = values.map((value) => guess(value, depth));
  return member(String(number), nodes.length === 1 ? nodes[0] : { items: nodes });
}

/** Returns the values of each field. */
function byNumber(found) {
  const values = new Map();
  for (const { number, value } of found) {
    if (values.has(number)) values.get(number).push(value);
    else values.set(number, [value]);
  }
  return values;
}

/** Sorts the members of a node and of those in it, and returns it. */
function sorted(node) {
  for (const child of children(node)) sorted(child);
  node.members?.sort(([a], [b]) => compareNames(JSON.parse(a), JSON.parse(b)));
  return node;
}

function children(node) {
  return node.items ?? node.members?.map(([, value]) => value) ?? [];
}

/** Compares names as kubectl's YAML does: numbers in them by their value, and letters after other characters. */
function compareNames(a, b) {
  let at = 0;
  while (at < a.length && a[at] === b[at]) at += 1;
  if (at === a.length || at === b.length) return a.length - b.length;
  const isLetter = [a, b].map((name) => /\p{L}/u.test(name[at]));
  if (isLetter[0] !== isLetter[1]) return isLetter[0] ? 1 : -1;
  const digits = [a, b].map((name) => Number(name.slice(at).match(/^\d*/)[0]));
  return digits[0] - digits[1] || (a[at] < b[at] ? -1 : 1);
}

/** The hidden values since the page was loaded. Their positions are their numbers. */
const hidden = [];

/** Replaces the values of a secret, also those in the annotation in which `kubectl apply` keeps a copy. */
function hideSecrets(members, metadata) {
  for (const [name, node] of members) if (!PUBLIC.includes(JSON.parse(name))) hide(node);
  const copy = find(find(metadata?.members, "annotations")?.members, "kubectl.kubernetes.io/last-applied-configuration");
  if (copy) hide(copy);
  // The annotations could be among damaged or unknown fields.
  for (const [name, node] of metadata?.members ?? []) if (/^"\d/.test(name)) hide(node);
  if (metadata?.text) hide(metadata);
}

const PUBLIC = ["apiVersion", "kind", "metadata", "type", "immutable"];

function hide(node) {
  children(node).forEach(hide);
  if (!node.text || node.text === '""') return;
  if (!hidden.includes(node.text)) hidden.push(node.text);
  node.text = JSON.stringify(`(hidden value ${hidden.indexOf(node.text) + 1})`);
}
