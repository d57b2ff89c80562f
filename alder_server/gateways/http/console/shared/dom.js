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
export function patch(parent, ...children) {
  const wanted = present(children);
  while (parent.childNodes.length > wanted.length) parent.lastChild.remove();
  wanted.forEach((node, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(node);
    else if (!old.cloneNode().isEqualNode(node.cloneNode())) old.replaceWith(node);
    else {
      old.onclick = node.onclick;
      patch(old, [...node.childNodes]);
    }
  });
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
