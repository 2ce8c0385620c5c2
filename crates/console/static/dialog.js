// Dialogs and short messages.
//
// A second click or key press must not destroy anything. So a button with the class `danger` is at the left of a dialog,
// where no other one is, and never gets the focus by itself.

import { button, el, field, fill, newId } from "./dom.js";
import { errorText } from "./api.js";
import { count, name } from "./format.js";

/**
 * Opens a dialog. `actions` are its buttons, next to one that closes it. `onsubmit` runs when the user presses Enter or
 * the button of type `submit`; while it runs, this button is disabled. Only the buttons of the dialog discard a text that was
 * typed into a text area: Escape and the button that closes the tab are easily pressed by mistake.
 * @param {string} title
 * @param {{body: unknown, actions?: unknown[], onsubmit?: () => unknown, onclose?: () => void, wide?: boolean, closeText?: string}} options
 */
export function dialog(title, { body, actions = [], onsubmit, onclose, wide, closeText = "Cancel" }) {
  const titleId = newId("title");
  const buttons = el("div", { class: "actions" }, button(closeText, () => box.close()), actions);
  const hint = el("p", { role: "alert" });
  const form = el("form", { method: "dialog" },
    el("h2", { id: titleId }, title), el("div", { class: "body", tabindex: -1 }, body), hint, buttons);
  const box = el("dialog", { "aria-labelledby": titleId, class: wide ? "wide" : null }, form);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    const submit = form.querySelector("[type=submit]");
    if (!onsubmit || submit?.disabled) return;
    if (submit) submit.disabled = true;
    try {
      await onsubmit();
    } finally {
      if (submit) submit.disabled = false;
    }
  });
  const focusStart = () => (form.querySelector("[autofocus]") ?? form.querySelector(".body")).focus();
  let hasText = false;
  const leave = (event) => hasText && event.preventDefault();
  form.addEventListener("input", (event) => { hasText ||= event.target.matches("textarea"); });
  // The focus can be outside the dialog, for example after a click on its title.
  const keydown = (event) => {
    const isTopmost = [...document.querySelectorAll("dialog[open]")].at(-1) === box;
    if (event.key !== "Escape" || !hasText || !isTopmost) return;
    event.preventDefault();
    hint.textContent = `Your text is not saved. Choose “${closeText}” to discard it.`;
  };
  addEventListener("keydown", keydown);
  addEventListener("beforeunload", leave);
  box.addEventListener("close", () => {
    removeEventListener("keydown", keydown);
    removeEventListener("beforeunload", leave);
    box.remove();
    onclose?.();
  });
  document.body.append(box);
  box.showModal();
  focusStart();
  return {
    element: box,
    close: () => box.close(),
    /** Replaces the body and the buttons, for the next step of a task. */
    show: (nextBody, nextActions) => {
      fill(hint);
      fill(form.querySelector(".body"), nextBody);
      const isQuestion = [nextActions].flat().length > 0;
      fill(buttons, button(isQuestion ? closeText : "Close", () => box.close()), nextActions);
      focusStart();
    },
  };
}

/** Ignores the second click of a double click, and a held key: they were meant for the button before this one. */
function ignoreRepetition(event) {
  const isRepeated = event.type === "click" ? event.detail > 1 : event.repeat && event.key === "Enter";
  if (!isRepeated || !event.target.closest?.("dialog button, dialog input, .toast button")) return;
  event.preventDefault();
  event.stopPropagation();
}

addEventListener("click", (event) => /** @type {Element} */ (event.target).closest?.("button") && ignoreRepetition(event), true);
addEventListener("keydown", ignoreRepetition, true);

/** Keys that a list shows. */
export const LISTED_KEYS_MAX = 200;

/**
 * Returns a list of the first items, and the number of the others.
 * @template T
 * @param {string} label
 * @param {T[]} items
 * @param {number} total
 * @param {(item: T) => HTMLElement} [row] The default is for keys.
 */
export function keyList(label, items, total, row = (key) => el("li", null, name(key))) {
  const shown = items.slice(0, LISTED_KEYS_MAX);
  return [
    shown.length > 0 && el("ul", { class: "key-list", tabindex: 0, "aria-label": label }, shown.map(row)),
    total > shown.length && el("p", null, `… and ${count(total - shown.length, "other key")}`),
  ];
}

/** Keys above which a deletion needs more than a click. */
const CLICK_MAX = 1000;

/** Returns a field in which the user must type `text` before many keys are deleted, and `null` if they are few. */
export function typedConfirmation(keys, text) {
  if (keys <= CLICK_MAX) return null;
  const input = el("input", { required: true, autofocus: true, autocomplete: "off", spellcheck: "false", class: "mono" });
  input.addEventListener("input", () => input.setCustomValidity(input.value === text ? "" : `Type ${text}`));
  return field(`To delete ${count(keys, "key")}, type ${text}`, input);
}

/** The time for which a message with a button is visible in milliseconds. */
const ACTION_MS = 30_000;
/** The time for other messages, and the least time for each character of long ones. */
const [TEXT_MS, CHARACTER_MS] = [4000, 70];

/** Messages that are visible at once. */
const MESSAGES_MAX = 2;

/** Shows a short message below the page, where it covers nothing. `action` is a button, for example to undo a change. */
export function notify(text, action) {
  const close = () => note.remove();
  // The user may be about to press the button.
  const expire = () => (action && note.matches(":hover, :focus-within") ? setTimeout(expire, TEXT_MS) : close());
  const note = el("div", { class: "toast" }, el("span", null, text),
    action && button(action.text, () => { close(); action.run(); }),
    button("×", close, { "aria-label": "Close", class: "quiet" }));
  const messages = document.getElementById("toasts");
  // Two buttons to undo would be confused with each other.
  if (action) messages.replaceChildren();
  messages.append(note);
  if (messages.childElementCount > MESSAGES_MAX) messages.firstElementChild.remove();
  setTimeout(expire, action ? ACTION_MS : Math.max(TEXT_MS, CHARACTER_MS * text.length));
}

/** Returns the nodes for an error, with its remedy. */
export function problem(error, retry) {
  return el("div", { class: "problem", role: "alert" }, errorText(error), retry && button("Try again", retry));
}

/** Returns a button that copies a text, and confirms it. */
export function copyButton(label, text, attributes) {
  const copy = button(label, async () => {
    try {
      await copyText(typeof text === "function" ? text() : text);
    } catch (error) {
      notify(error.name === "NotAllowedError" ? "The browser does not permit copying. Select the text instead." : errorText(error));
      return;
    }
    copy.textContent = "Copied";
    setTimeout(() => { copy.textContent = label; }, 1500);
  }, attributes);
  return copy;
}

async function copyText(text) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text);
  // Browsers have no clipboard for addresses without TLS other than localhost.
  const area = el("textarea", { value: text, class: "offscreen" });
  (document.querySelector("dialog[open]") ?? document.body).append(area);
  area.select();
  document.execCommand("copy");
  area.remove();
}
