// The state of a view is in the fragment of the URL, which browsers never send to a server.
// A page can't delete URLs from the browser's history. So while a user is signed in, a fragment
// with statements or values has only a key, under which they are stored until the user signs out.
import { h, notice, showDialog } from "./dom.js";
import { keyOfState, stateOfKey } from "./history.js";

const PRIVATE_STATE = /^#(query|explore)\?(?!table=[^&]*$|key=\w+$)(.+)/s;

function concealed(hash) {
  const [, view, state] = (sessionStorage.token && hash.match(PRIVATE_STATE)) || [];
  return view ? `#${view}?key=${keyOfState(state)}` : hash;
}

// For a link that somebody has shared.
export const concealAddress = () => history.replaceState(null, "", concealed(location.hash) || location.href);
export const hashOf = (view, state) => concealed(plainHashOf(view, state));

// A list repeats its name. An empty list has one empty value, to tell it from a missing one.
function plainHashOf(view, state) {
  const valuesOf = (value) => (Array.isArray(value) ? (value.length ? value : [""]) : value ? [value] : []);
  const pairs = Object.entries(state).flatMap(([name, value]) => valuesOf(value).map((one) => [name, one]));
  return `#${view}${pairs.length ? "?" : ""}${new URLSearchParams(pairs)}`;
}

export function stateOf(options, lists = []) {
  const valueOf = (name) => (lists.includes(name) ? options.getAll(name).filter(Boolean) : options.get(name));
  return Object.fromEntries([...new Set(options.keys())].map((name) => [name, valueOf(name)]));
}

export function currentView() {
  const [, name, search] = location.hash.match(/^#?([^?]*)(.*)/s);
  const [, key] = search.match(/^\?key=(\w+)$/) ?? [];
  return { name: name || "query", options: new URLSearchParams(key ? stateOfKey(key) : search) };
}

// The view's link in the header leads back to this state. The Back button undoes a step.
export function remember(view, state, isStep) {
  const hash = hashOf(view, state);
  document.querySelector(`nav a[href^="#${view}"]`).setAttribute("href", hash);
  if (currentView().name === view && hash !== location.hash) history[isStep ? "pushState" : "replaceState"](null, "", hash);
}

// A pin is what makes a result repeatable: its positions, and the value of now().
export const pinOf = (info) => ({ at: info.positions, now: info.now_us });
export const UNPINNED = { at: "", now: "" };

export function pinNotice({ at }, onclick) {
  const text = h("span", { title: at }, "Pinned: this is the data as it was when the link was made.");
  return at && notice("good row", text, h("button", { class: "end", onclick }, "Show current data"));
}

// `pinned` is the state that repeats the visible result; it has no `at` if that is impossible.
// An opaque position is valid only for the user who got it.
export function share(view, state, pinned) {
  const address = h("input", { readonly: "", "aria-label": "Link", onfocus: () => address.select() });
  const canPin = Boolean(pinned?.at) && !pinned.at.startsWith("opaque:");
  const pin = h("input", { type: "checkbox", checked: canPin, disabled: !canPin, onchange: show });
  const outcome = h("span", { role: "status", class: "muted" });

  function show() {
    address.value = new URL(plainHashOf(view, pin.checked ? pinned : { ...state, ...UNPINNED }), location).href;
    outcome.textContent = "";
  }

  // Unlike navigator.clipboard, this also works without HTTPS.
  function copy() {
    address.select();
    outcome.textContent = document.execCommand("copy") ? "Copied." : "Press Ctrl-C to copy.";
  }

  show();
  const lack = pin.disabled && " Pinning needs a result from collections that you may read directly.";
  showDialog(
    "Share a link",
    address,
    h("label", { class: "check" }, pin, "Pin the position, so that later events and changes are left out"),
    h("p", { class: "muted" }, "Others open the link with their own privileges.", lack),
    h("div", { class: "row" }, h("button", { class: "primary", autofocus: "", onclick: copy }, "Copy"), outcome),
  );
}
