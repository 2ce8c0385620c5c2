// The state of the page is in the hash of its address, so that links and the back button work:
// `#keys?key=/a/b&at=7`. Names of keys are bytes, and percent-encoded.

import { fromLink, fromText, toLink, toText } from "./bytes.js";

/** Returns the state from the address, or from the hash of a link: the view, and its parameters as bytes. */
export function read(hash = location.hash) {
  const [view, query = ""] = hash.slice(1).split(/\?(.*)/s);
  /** @type {[string, Uint8Array][]} */
  const parameters = query.split("&").filter(Boolean).map((part) => {
    const [name, value = ""] = part.split(/=(.*)/s);
    return [name, fromLink(value)];
  });
  return { view: view || (query ? "keys" : "overview"), parameters: new Map(parameters) };
}

/** Returns a parameter as text, or an empty text. */
export function text(state, name) {
  const value = state.parameters.get(name);
  return (value && toText(value)) || "";
}

/**
 * Returns a link to a view. Parameters are texts, numbers or bytes. Empty texts and 0 are omitted, but empty bytes are
 * not.
 */
export function link(view, parameters = {}) {
  const parts = [];
  for (const [name, value] of Object.entries(parameters)) {
    if (value === undefined || value === null || value === "" || value === 0 || value === false) continue;
    parts.push(`${name}=${toLink(value instanceof Uint8Array ? value : fromText(String(value)))}`);
  }
  return `#${view}${parts.length ? `?${parts.join("&")}` : ""}`;
}

/** Opens a link. With `replace`, the back button skips the current state. */
export function go(target, replace) {
  if (target === location.hash) return;
  if (replace) location.replace(target);
  else location.hash = target;
}

/** Returns a link to the current view with some parameters changed. */
export function change(parameters) {
  const { view, parameters: current } = read();
  return link(view, { ...Object.fromEntries(current), ...parameters });
}

/** Returns the revision of the store that the page shows; 0 for the current one. */
export function revision() {
  return Number(text(read(), "at")) || 0;
}
