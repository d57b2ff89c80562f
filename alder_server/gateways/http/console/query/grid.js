// A table of any size: only the visible cells are in the DOM.
import { h, patch, showDialog } from "../shared/dom.js";
import { clipped, count, isNumeric, textOf } from "../shared/values.js";
import { sorted } from "./sorting.js";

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
  #given = {};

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

  // `sort` names the column to sort by. `onSort` gets the order that the user chooses.
  show({ columns, rows }, { sort, desc }, keepPlace, onSort) {
    if (rows === this.#given.rows && sort === this.#given.sort && desc === this.#given.desc) return;
    this.#given = { rows, sort, desc, onSort };
    const by = columns.find(({ name }) => name === sort);
    const sample = [...rows.slice(0, 200), ...rows.slice(-50)];
    let end = widthOf(count(rows.length).length);
    this.#rows = by ? sorted(rows, by, desc) : rows;
    this.#columns = columns.map((column, index) => {
      // A truncated number would be misread, so the width of every number is measured.
      const longest = (isNumeric(column) ? rows : sample).reduce(
        (most, row) => Math.max(most, textOf(row[column.name]).length),
        Math.max(column.name.length + 2, 9),
      );
      const [left, width] = [end, widthOf(longest)];
      end += width;
      return { ...column, index, left, width, end, order: column === by && (desc ? "descending" : "ascending") };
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
    const head = this.#line(-1, columns, ({ name, type, order }) => [
      { role: "columnheader", title: `${name} ${type}. Click to sort.`, "aria-sort": order, onclick: () => this.#sort(name) },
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
    if (!isHead) Object.assign(number, { title: "Show the whole row", onclick: () => this.#openRow(row) });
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
    else if (event.key === " ") this.#openRow(this.#row);
    else if (event.key.toLowerCase() === "s" && !far) this.#sort(this.#columns[this.#column].name);
    else return;
    event.preventDefault();
  }

  // Ascending, then descending, then in the query's order again.
  #sort(name) {
    const { sort, desc, onSort } = this.#given;
    onSort(sort !== name ? { sort: name, desc: "" } : desc ? { sort: "", desc: "" } : { sort, desc: "1" });
  }

  #openRow(index) {
    const row = this.#rows[index];
    const entry = ({ name }) => [h("dt", {}, name), h("dd", {}, h("code", { class: row[name] === null && "null" }, textOf(row[name], 2)))];
    if (row) showDialog(`Row ${count(index + 1)}`, h("dl", { class: "record" }, this.#columns.map(entry)));
  }

  #open() {
    const { name } = this.#columns[this.#column];
    const row = this.#rows[this.#row];
    if (row) showDialog(name, h("pre", { tabindex: 0 }, textOf(row[name], 2)));
  }
}

const byPlace = (row, column) => document.getElementById(`cell-${row}-${column}`);
