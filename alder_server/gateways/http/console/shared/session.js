// Signing in, and waiting for a server that is down.
import { get, server } from "./api.js";
import { byId } from "./dom.js";

const RETRY_MS = 1000;
const login = byId("login");
let retry;

async function check() {
  try {
    const { user } = await get("session");
    const before = byId("user").textContent;
    // What one user has seen must not stay on the screen for the next.
    if (before && before !== user) {
      delete sessionStorage.draft;
      return location.reload();
    }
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
  sessionStorage.clear();
  location.reload();
};
