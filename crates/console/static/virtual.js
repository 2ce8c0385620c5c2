// A list that only has elements for visible rows, so that it can have a million.
//
// The list has the focus, and `aria-activedescendant` names the active row: rows that are scrolled away do not exist.

import { newId } from "./dom.js";

export class VirtualList {
  /**
   * `render(index)` returns the element of a row, and `onactivate(index, event)` is called for Enter and clicks.
   * `onkey(event, index)` handles other keys, and returns true if it did. The style `--row` is the height of a row.
   * @param {HTMLElement} element
   * @param {{render: (index: number) => HTMLElement, onactivate: Function, onkey?: Function}} handlers
   */
  constructor(element, { render, onactivate, onkey }) {
    this.element = element;
    this.render = render;
    this.onactivate = onactivate;
    this.onkey = onkey;
    this.rowHeight = 26;
    this.count = 0;
    this.active = -1;
    this.rows = new Map();
    this.id = newId("row");
    this.space = document.createElement("div");
    this.space.className = "space";
    this.space.setAttribute("role", "presentation");
    element.append(this.space);
    element.classList.add("virtual");
    element.tabIndex = 0;
    element.addEventListener("scroll", () => this.drawSoon(), { passive: true });
    element.addEventListener("keydown", (event) => this.keydown(event));
    element.addEventListener("focus", () => {
      if (this.active < 0 && this.count) this.select(0);
    });
    element.addEventListener("click", (event) => {
      // The row may have been drawn again since the button was pressed, so only the position is certain. Clicks of screen
      // readers have no position.
      const index = event.detail ? Math.floor((event.clientY - this.space.getBoundingClientRect().top) / this.rowHeight)
        : Number(/** @type {Element} */ (event.target).closest("[data-index]")?.getAttribute("data-index") ?? -1);
      if (index < 0 || index >= this.count) return;
      this.select(index);
      this.onactivate?.(this.active, event);
    });
    this.observer = new ResizeObserver(() => {
      const rowHeight = parseFloat(getComputedStyle(element).getPropertyValue("--row"));
      if (rowHeight === this.rowHeight) this.drawSoon();
      else {
        this.rowHeight = rowHeight;
        this.update();
      }
    });
    this.observer.observe(element);
  }

  /** Draws all rows again, after their number or content has changed. */
  update(count = this.count) {
    this.count = count;
    if (this.active >= count) this.active = count - 1;
    this.space.style.height = `${count * this.rowHeight}px`;
    for (const row of this.rows.values()) row.remove();
    this.rows.clear();
    this.draw();
  }

  drawSoon() {
    this.frame ??= requestAnimationFrame(() => {
      this.frame = null;
      this.draw();
    });
  }

  draw() {
    const { scrollTop, clientHeight } = this.element;
    const first = Math.max(0, Math.floor(scrollTop / this.rowHeight) - 5);
    const last = Math.min(this.count, Math.ceil((scrollTop + clientHeight) / this.rowHeight) + 5);
    for (const [index, row] of this.rows) {
      if (index < first || index >= last) {
        row.remove();
        this.rows.delete(index);
      }
    }
    for (let index = first; index < last; index += 1) {
      if (this.rows.has(index)) continue;
      const row = this.render(index);
      row.dataset.index = String(index);
      row.id = `${this.id}-${index}`;
      row.style.top = `${index * this.rowHeight}px`;
      mark(row, index === this.active);
      this.rows.set(index, row);
      // Screen readers read the elements in the order of the document.
      const next = this.rows.get(index + 1);
      this.space.insertBefore(row, next ?? null);
    }
    const activeRow = this.rows.get(this.active);
    if (activeRow) this.element.setAttribute("aria-activedescendant", activeRow.id);
    else this.element.removeAttribute("aria-activedescendant");
  }

  /** Makes a row the active one, and scrolls to it. */
  select(index) {
    mark(this.rows.get(this.active), false);
    this.active = Math.max(0, Math.min(index, this.count - 1));
    const top = this.active * this.rowHeight;
    const { scrollTop, clientHeight } = this.element;
    if (top < scrollTop) this.element.scrollTop = top;
    else if (top + this.rowHeight > scrollTop + clientHeight) {
      this.element.scrollTop = top + this.rowHeight - clientHeight;
    }
    this.draw();
    mark(this.rows.get(this.active), true);
  }

  /** Gives the focus to a row, or to the active one if `index` is negative. */
  focusRow(index) {
    if (index >= 0) this.select(index);
    this.element.focus();
  }

  keydown(event) {
    if (event.ctrlKey || event.altKey || event.metaKey || event.target !== this.element || !this.count) return;
    const page = Math.max(1, Math.floor(this.element.clientHeight / this.rowHeight) - 1);
    const target = {
      ArrowDown: this.active + 1, ArrowUp: this.active - 1, Home: 0, End: this.count - 1,
      PageDown: this.active + page, PageUp: this.active - page,
    }[event.key];
    if (target !== undefined) this.select(target);
    else if (event.key === "Enter" || event.key === " ") this.onactivate?.(this.active, event);
    else if (!this.onkey?.(event, this.active)) return;
    event.preventDefault();
  }
}

/** Marks a row as the active one. In a list without another selection, it is also the selected one. */
function mark(row, isActive) {
  row?.classList.toggle("active", isActive);
  if (row?.getAttribute("role") === "option") row.setAttribute("aria-selected", String(isActive));
}
