// Creates elements. Strings always become text nodes, so keys and values cannot contain markup.

/** Returns an element. Attributes that start with `on` are listeners; `null`, `undefined` and `false` are omitted. */
export function el(tag, attributes, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "value" || name === "checked" || name === "disabled") element[name] = value;
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...flat(children));
  return element;
}

/** Replaces the children of an element. */
export function fill(element, ...children) {
  element.replaceChildren(...flat(children));
  return element;
}

/**
 * Like `fill`, but keeps the old children if the new ones look the same. So a refresh does not end a selection or a click,
 * and screen readers announce nothing. The old listeners stay too.
 */
export function update(element, ...children) {
  const next = fill(element.cloneNode(), children);
  next.normalize();
  if (!next.isEqualNode(element)) keepFocus(element, () => element.replaceChildren(...next.childNodes));
}

/** Returns the text that a part of the page shows until its first read. It disappears if that fails. */
export function loading(text = "Loading …") {
  return el("p", { class: "empty loading" }, text);
}

function flat(children) {
  return children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);
}

/** Returns a button with a text. */
export function button(text, onclick, attributes) {
  return el("button", { type: "button", onclick, ...attributes }, text);
}

/** Runs `draw`, which replaces the content of an element. An element with the same `data-action` gets the focus again. */
export function keepFocus(element, draw) {
  const focused = /** @type {HTMLElement} */ (document.activeElement);
  const action = element.contains(focused) && focused.dataset.action;
  draw();
  if (action) element.querySelector(`[data-action="${CSS.escape(action)}"]`)?.focus({ preventScroll: true });
}

/** Returns a row of a table with the class `stack`. In narrow windows, each cell is a line that starts with its label. */
export function stackRow(labels, ...cells) {
  let column = 0;
  for (const cell of cells) {
    if (column > 0 && cell.colSpan === 1) cell.dataset.label = labels[column];
    column += cell.colSpan;
  }
  return el("tr", null, cells);
}

let lastId = 0;

/** Returns a new id, to connect elements. */
export function newId(name) {
  lastId += 1;
  return `${name}-${lastId}`;
}

/** Returns a labelled field for a form. `note` explains it. */
export function field(label, input, note) {
  input.id ||= newId("field");
  const noteId = note && newId("note");
  if (noteId) input.setAttribute("aria-describedby", noteId);
  return el("div", { class: "field" },
    el("label", { for: input.id }, label), input, note && el("p", { class: "note", id: noteId }, note));
}
