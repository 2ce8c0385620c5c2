// The objects that Kubernetes stores. The member decodes them with the code of `quoratectl get --decode`.

import { call } from "./api.js";
import { fromText, toBase64, toText } from "./bytes.js";
import { quote } from "./command.js";

/**
 * @typedef {{api_version: string, kind: string, name: string, namespace: string, is_secret: boolean, is_terminating: boolean,
 *   text: string | null}} KubernetesObject
 * @typedef {{form?: string, encryption_key?: string, object?: KubernetesObject}} Description `form` is set for binary forms.
 */

/** The values and the bytes in a request for summaries. By default, nginx accepts a megabyte. */
const [BATCH_VALUES, BATCH_BYTES] = [100, 500_000];
/** The start of a value from which the member recognizes a binary form. */
const START_BYTES = 100;

/**
 * Returns false for a text that is certainly no object, which needs no request.
 * @param {Uint8Array} bytes
 */
function mayBeObject(bytes) {
  const text = toText(bytes);
  return text === null || /^k8s|\0|"kind"/.test(text);
}

/**
 * @param {Uint8Array[]} values
 * @returns {Promise<Description[]>}
 */
async function request(values, fields, options) {
  return values.length ? (await call("console/describe", { values: values.map(toBase64), ...fields }, options)).values : [];
}

/**
 * Describes one value or two, with their texts as in `kubectl get -o yaml`. The values in a secret are replaced by numbers
 * unless `showSecrets` is set; equal values have the same number, so that differences remain visible.
 * @param {Uint8Array[]} values
 * @param {import("./api.js").Options & {showSecrets?: boolean}} [options]
 * @returns {Promise<Description[]>}
 */
export async function describe(values, options) {
  const candidates = [];
  for (const value of values.filter(mayBeObject)) {
    const isLargeBinary = value.length > BATCH_BYTES && toText(value) === null;
    if (!isLargeBinary || (await request([value.subarray(0, START_BYTES)], {}, options))[0].form) candidates.push(value);
  }
  const found = await request(candidates, { texts: true, show_secrets: options?.showSecrets }, options);
  return values.map((value) => found[candidates.indexOf(value)] ?? {});
}

/**
 * Returns a line for each value that must not be shown as it is: the type and name of an object, or its form. Other values
 * get `null`.
 * @param {Uint8Array[]} values
 * @param {import("./api.js").Options} [options]
 * @returns {Promise<(string | null)[]>}
 */
export async function summaries(values, options) {
  const lines = new Map();
  const candidates = values.filter(mayBeObject);
  for (const value of candidates) lines.set(value, "a large value");
  for (const pending = candidates.filter((value) => value.length <= BATCH_BYTES); pending.length;) {
    let bytes = 0;
    const end = pending.findIndex((value, i) => i === BATCH_VALUES || (bytes += value.length) > BATCH_BYTES);
    const batch = pending.splice(0, end < 0 ? pending.length : end);
    (await request(batch, {}, options)).forEach(({ form, object }, i) => {
      lines.set(batch[i], object ? `${object.api_version} ${object.kind} ${object.name}` : form && `${form} by the API server`);
    });
  }
  return values.map((value) => lines.get(value) ?? null);
}

/**
 * Returns true if the console has no editor for a value: only Kubernetes can write a binary form, and an editor would show a
 * secret.
 * @param {Description} description
 */
export function needsKubectl({ form, object }) {
  return Boolean(form ?? object?.is_secret);
}

/**
 * Returns the command that edits an object.
 * @param {KubernetesObject} object
 */
export function editCommand({ api_version: version, kind, name, namespace }) {
  const group = version.includes("/") ? `.${version.split("/")[0]}` : "";
  const option = namespace && ` --namespace=${quote(fromText(namespace))}`;
  return `kubectl edit ${quote(fromText(`${kind.toLowerCase()}${group}/${name}`))}${option}`;
}
