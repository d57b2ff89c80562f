// A table of any size: only the visible cells are in the DOM.
import { h, patch, showDialog } from "../shared/dom.js";
import { clipped, count, isNumeric, textOf } from "../shared/values.js";

const ROW_PX = 28;
const HEAD_PX = 44;
const CHARACTER_PX = 7.9;
const CHARACTERS_MAX = 60;
const SPARE_ROWS = 6;
const px = (number) => `${number}px`;
const widthOf = (characters) => Math.ceil(Math.min(characters, CHARACTERS_MAX) * CHARACTER_PX) + 26;
const within = (number, length) => Math.max(0, Math.min(number, length - 1));

export class Grid {
  #rows = [];
  #columns = [];
  #row = 0;
  #column = 0;

  element = h("div", {
    role: "grid",
    tabindex: 0,
    "aria-label": "Rows",
    "aria-readonly": "true",
    onscroll: () => this.#draw(),
    onkeydown: (event) => this.#press(event),
    ondblclick: ({ target }) => target.role === "gridcell" && this.#open(),
  });

  constructor() {
    new ResizeObserver(() => this.#draw()).observe(this.element);
  }

  show({ columns, rows }, keepPlace) {
    const sample = [...rows.slice(0, 200), ...rows.slice(-50)];
    let end = widthOf(count(rows.length).length);
    this.#rows = rows;
    this.#columns = columns.map((column, index) => {
      // A truncated number would be misread, so the width of every number is measured.
      const longest = (isNumeric(column) ? rows : sample).reduce(
        (most, row) => Math.max(most, textOf(row[column.name]).length),
        Math.max(column.name.length, 9),
      );
      const [left, width] = [end, widthOf(longest)];
      end += width;
      return { ...column, index, left, width, end };
    });
    this.element.ariaRowCount = rows.length + 1;
    this.element.ariaColCount = columns.length + 1;
    if (keepPlace) this.#draw();
    else this.#select(0, 0);
  }

  #draw() {
    if (!this.#columns.length) return;
    const { scrollTop, scrollLeft, clientHeight, clientWidth } = this.element;
    const first = Math.max(0, Math.floor(scrollTop / ROW_PX) - SPARE_ROWS);
    const rows = this.#rows.slice(first, first + Math.ceil(clientHeight / ROW_PX) + 2 * SPARE_ROWS);
    const columns = this.#columns.filter(({ left, end }) => end > scrollLeft && left < scrollLeft + clientWidth);
    const head = this.#line(-1, columns, ({ name, type }) => [
      { role: "columnheader", title: `${name} ${type}` },
      [h("b", {}, name), h("small", {}, type.toLowerCase())],
    ]);
    const lines = rows.map((_, index) => this.#line(first + index, columns, (one) => this.#cell(first + index, one)));
    if (!this.element.firstChild) this.element.append(h("div", { role: "rowgroup" }));
    const sheet = this.element.firstChild;
    sheet.style.height = px(HEAD_PX + this.#rows.length * ROW_PX);
    sheet.style.width = px(this.#columns.at(-1).end);
    patch(sheet, head, lines);
    this.#mark(byPlace(this.#row, this.#column));
  }

  #mark(cell) {
    if (!cell) return this.element.removeAttribute("aria-activedescendant");
    cell.ariaSelected = true;
    this.element.setAttribute("aria-activedescendant", cell.id);
  }

  #line(row, columns, cellOf) {
    const isHead = row < 0;
    const number = { role: isHead ? "columnheader" : "rowheader", "aria-colindex": 1 };
    return h(
      "div",
      { role: "row", "aria-rowindex": row + 2, style: { top: px(isHead ? 0 : HEAD_PX + row * ROW_PX) } },
      h("div", { ...number, style: { width: px(this.#columns[0].left) } }, isHead ? "#" : count(row + 1)),
      columns.map((column) => {
        const [attributes, content] = cellOf(column);
        const style = { left: px(column.left), width: px(column.width), textAlign: isNumeric(column) ? "right" : "" };
        return h("div", { ...attributes, style, "aria-colindex": column.index + 2 }, content);
      }),
    );
  }

  #cell(row, { name, index }) {
    const value = this.#rows[row][name];
    const onclick = () => (row === this.#row && index === this.#column) || this.#select(row, index);
    const attributes = { role: "gridcell", id: `cell-${row}-${index}`, class: value === null && "null", onclick };
    return [attributes, clipped(textOf(value), 200)];
  }

  #select(row, column) {
    this.#row = within(row, this.#rows.length);
    this.#column = within(column, this.#columns.length);
    const box = this.element;
    const { left, end } = this.#columns[this.#column];
    const top = this.#row * ROW_PX;
    box.scrollTop = Math.min(top, Math.max(box.scrollTop, top + HEAD_PX + ROW_PX - box.clientHeight));
    box.scrollLeft = Math.min(left - this.#columns[0].left, Math.max(box.scrollLeft, end - box.clientWidth));
    this.#draw();
  }

  #press(event) {
    const page = Math.floor((this.element.clientHeight - HEAD_PX) / ROW_PX);
    const far = event.ctrlKey || event.metaKey ? Infinity : 0;
    const step = {
      ArrowUp: [-1, 0],
      ArrowDown: [1, 0],
      ArrowLeft: [0, -1],
      ArrowRight: [0, 1],
      PageUp: [-page, 0],
      PageDown: [page, 0],
      Home: [-far, -Infinity],
      End: [far, Infinity],
    }[event.key];
    if (step) this.#select(this.#row + step[0], this.#column + step[1]);
    else if (event.key === "Enter") this.#open();
    else return;
    event.preventDefault();
  }

  #open() {
    const { name } = this.#columns[this.#column];
    const row = this.#rows[this.#row];
    if (row) showDialog(name, h("pre", { tabindex: 0 }, textOf(row[name], 2)));
  }
}

const byPlace = (row, column) => document.getElementById(`cell-${row}-${column}`);
