// Signing in, and waiting for a server that is down.
import { get, server } from "./api.js";
import { byId } from "./dom.js";
import { clearHistory, keepHistoryOf } from "./history.js";

const RETRY_MS = 1000;
const login = byId("login");
let retry;

// Each sign-out changes this value for all tabs, also for those that are asleep or closed now.
const lastSignOut = () => localStorage.signOut ?? "";
const signOutAtLoad = (sessionStorage.signOut ??= lastSignOut());
const isSignedOut = () => signOutAtLoad !== lastSignOut();

async function check() {
  if (isSignedOut()) return startOver();
  try {
    const { user } = await get("session");
    const before = sessionStorage.user;
    if (before && before !== user) return startOver(sessionStorage.token);
    sessionStorage.user = user ?? "";
    keepHistoryOf(sessionStorage.user);
    byId("user").textContent = user;
    byId("sign-out").hidden = !user || !sessionStorage.token;
    byId("offline").hidden = true;
    byId("token").value = byId("login-error").textContent = "";
    login.close();
    server.dispatchEvent(new Event("back"));
  } catch (error) {
    if (sessionStorage.token) byId("login-error").textContent = error.message;
    if (error.reason === "UNAUTHENTICATED") delete sessionStorage.token;
    else checkSoon();
  }
}

// What one user has seen or written must not stay for the next.
function startOver(token) {
  // A query that ends just now would store the tabs again, so this happens last.
  addEventListener("pagehide", () => {
    sessionStorage.clear();
    if (token) sessionStorage.token = token;
    clearHistory();
  });
  document.body.hidden = true;
  history.replaceState(null, "", location.pathname);
  location.reload();
}

function checkSoon() {
  byId("offline").hidden = false;
  retry ??= setTimeout(() => {
    retry = null;
    check();
  }, RETRY_MS);
}

export function signedIn() {
  check();
  return new Promise((resolve) => server.addEventListener("back", resolve, { once: true }));
}

server.addEventListener("lost", checkSoon);
server.addEventListener("refused", () => {
  byId("offline").hidden = true;
  if (!login.open) login.showModal();
});
login.onsubmit = (event) => {
  event.preventDefault();
  sessionStorage.token = byId("token").value.trim();
  check();
};
byId("sign-out").onclick = () => {
  localStorage.signOut = Math.random();
  startOver();
};
// The Back button can restore a page from memory, with all that it showed.
for (const event of ["storage", "pageshow"]) addEventListener(event, () => isSignedOut() && startOver());
