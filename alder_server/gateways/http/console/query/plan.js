// The lines of EXPLAIN as a tree whose branches can be collapsed.
import { h } from "../shared/dom.js";

export function planTree(lines) {
  const path = [{ children: [] }];
  for (const line of lines) {
    const [indent] = line.match(/^(?:[│ ] {2})*[├└]─ |^/);
    const node = { text: line.slice(indent.length), children: [] };
    path.splice(indent.length / 3 + 1);
    path.at(-1).children.push(node);
    path.push(node);
  }
  return h("ul", { class: "tree" }, path[0].children.map(branch));
}

function branch({ text, children }) {
  const [, title, rest] = text.match(/^(.*?:(?= |$)|)(.*)$/s);
  const label = [h("b", {}, title), h(/^(fragment|finish):/.test(title) ? "code" : "span", {}, rest)];
  if (!children.length) return h("li", {}, label);
  return h("li", {}, h("details", { open: "" }, h("summary", {}, label), h("ul", {}, children.map(branch))));
}
