// The character that ends the name of a folder. The browser remembers the user's choice.

import { el } from "./dom.js";

const STORAGE_KEY = `quorate-separator${location.pathname}`;

let chosen = localStorage.getItem(STORAGE_KEY) ?? "/";

/** Returns the separator as a byte. */
export function separator() {
  return chosen.charCodeAt(0);
}

/** @param {() => void} onchange */
export function separatorMenu(onchange) {
  const menu = el("select", { "aria-label": "Separator", class: "mono" }, Array.from("/:.-_|", (one) => el("option", { selected: one === chosen }, one)));
  menu.addEventListener("change", () => {
    chosen = menu.value;
    localStorage.setItem(STORAGE_KEY, chosen);
    onchange();
  });
  return el("label", { class: "check" }, "Separator", menu);
}
