// Builds elements. Strings always become text nodes, so no value is ever read as markup.

export const byId = (id) => document.getElementById(id);
const present = (children) => children.flat(Infinity).filter((one) => one || one === 0);

export function h(tag, attributes, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith("on")) element[name] = value;
    else if (name === "style") Object.assign(element.style, value);
    else if (value != null && value !== false) element.setAttribute(name, value);
  }
  element.append(...present(children));
  return element;
}

// Replaces only what differs, so that focus, selection and scrolling survive an update.
// An element with a data-key is also kept when its position or its attributes change.
export function patch(parent, ...children) {
  const wanted = present(children);
  const keyOf = (node) => node?.dataset?.key;
  const keys = new Set(wanted.map(keyOf));
  const keyed = new Map([...parent.childNodes].filter(keyOf).map((node) => [keyOf(node), node]));
  for (const [key, node] of keyed) if (!keys.has(key)) node.remove();
  wanted.forEach((node, index) => {
    const here = parent.childNodes[index] ?? null;
    const old = keyOf(node) ? keyed.get(keyOf(node)) : !keyOf(here) && here;
    keyed.delete(keyOf(node));
    if (!old) return parent.insertBefore(node, here);
    if (old !== here) parent.insertBefore(old, here);
    if (keyOf(old)) for (const { name, value } of node.attributes) old.setAttribute(name, value);
    if (!old.cloneNode().isEqualNode(node.cloneNode())) return old.replaceWith(node);
    const { onclick, onchange, value } = node;
    Object.assign(old, { onclick, onchange });
    patch(old, [...node.childNodes]);
    if (old.tagName === "SELECT" && old.value !== value) old.value = value;
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
}

export const empty = (...text) => h("p", { class: "empty" }, text);
export const notice = (tone, ...text) => h("p", { class: `notice ${tone}` }, text);

export function errorNotice({ message, cure }) {
  return notice("bad", h("code", {}, message), cure && h("span", { class: "cure" }, cure));
}

let toastTimer;
export function toast(text) {
  byId("toast").textContent = text;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => byId("toast").replaceChildren(), 8000);
}

export function showDialog(title, ...content) {
  const close = h("button", { class: "end", onclick: () => dialog.close() }, "Close");
  const dialog = h(
    "dialog",
    { "aria-label": title, closedby: "any", onclose: () => dialog.remove() },
    h("div", { class: "row" }, h("h2", {}, title), close),
    content,
  );
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

export const labelled = (text, control) => h("label", { class: "labelled" }, text, control);

// A form that passes its values to `submit`, and shows the error if that fails.
export function form(fields, action, submit) {
  const failure = h("div", { role: "alert" });
  const element = h("form", { autocomplete: "off", onsubmit }, fields, failure, h("button", { class: "primary end" }, action));

  async function onsubmit(event) {
    event.preventDefault();
    if (element.ariaBusy) return;
    element.ariaBusy = true;
    try {
      await submit(Object.fromEntries([...new FormData(element)].map(([name, value]) => [name, value.trim()])));
    } catch (error) {
      patch(failure, errorNotice(error));
    }
    element.ariaBusy = null;
  }
  return element;
}
