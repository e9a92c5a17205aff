// Keeps the page current, and handles its three forms. The node renders all HTML.

const REFRESH_MS = 2_000;
const SILENT_MS = 4_000; // Without an answer for this long, the page says that it is out of date.
const ABANDON_MS = 12_000;
const TYPING_MS = 250;
const OUTCOME_MS = 15_000;
const LIVE_PARTS = ["session", "standing", "view"];

const byId = (id) => document.getElementById(id);
const policy = globalThis.trustedTypes?.createPolicy("view", { createHTML: (html) => html });

// The credential. Session storage, unlike a cookie, is not sent to other ports of this host or with other sites' requests.
// A tab that is closed or on another site keeps its session storage, and hears of no sign-out. So a credential counts only
// while the ID of its sign-in, which is no secret, is in the local storage that all tabs share.

const tabs = new BroadcastChannel("credential");
const stored = () => JSON.parse(sessionStorage.getItem("signIn"));
const isCurrent = (signIn) => Boolean(signIn) && signIn.id === localStorage.getItem("signIn");
const credential = () => (isCurrent(stored()) ? stored().credential : null);

function keep(signIn) {
  if (isCurrent(signIn)) sessionStorage.setItem("signIn", JSON.stringify(signIn));
  else sessionStorage.removeItem("signIn");
  document.body.classList.toggle("signed-in", Boolean(credential()));
}

function signOut() {
  keep(null);
  byId("view").replaceChildren();
  location.replace("./");
}

addEventListener("storage", ({ key, newValue }) => key === "signIn" && !newValue && signOut());

// A link that is opened in a new tab gets the credential from the open ones.
tabs.onmessage = ({ data }) => {
  if (data.wanted && credential()) tabs.postMessage({ offered: stored() });
  else if (isCurrent(data.offered) && !credential()) {
    keep(data.offered);
    refresh();
  }
};

function signIn() {
  const value = byId("credential").value.trim().replace(/^Bearer\s+/i, "");
  if (!/^[!-~]{1,8192}$/.test(value)) {
    byId("refusal").textContent = "Paste one API key or JWT, without spaces or other text.";
    return;
  }
  byId("credential").value = "";
  const id = localStorage.getItem("signIn") ?? crypto.getRandomValues(new Uint32Array(4)).join();
  localStorage.setItem("signIn", id);
  keep({ id, credential: value });
  if (new URLSearchParams(location.search).get("view") === "sign-in") history.replaceState(null, "", "./");
  refresh();
}

function ask(path, { headers, ...options }) {
  const bearer = credential() ? { Authorization: `Bearer ${credential()}` } : {};
  return fetch(path, { ...options, headers: { "X-Raftlock-Page": "1", ...bearer, ...headers } });
}

// Merging a new view into the old one. What has not changed is not touched, so it keeps its focus and selection.

function merge(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  if (!old.hasAttribute("data-keep")) mergeChildren(old, fresh);
}

// Children match by ID, or else by their order among those of their kind. A row's ID names its lock or its token, so the
// link or button under the focus never turns into another's.
function keyed(parent) {
  const counts = new Map();
  return new Map(
    [...parent.childNodes].map((node) => {
      const kind = `${node.nodeName}#${node.id ?? ""}`;
      counts.set(kind, (counts.get(kind) ?? 0) + 1);
      return [`${counts.get(kind)} ${kind}`, node];
    }),
  );
}

function mergeChildren(old, fresh) {
  const present = keyed(old);
  const wanted = keyed(fresh);
  for (const [key, node] of present) if (!wanted.has(key)) node.remove();
  const selected = getSelection().anchorNode;
  let next = old.firstChild;
  for (const [key, node] of wanted) {
    const kept = present.get(key);
    if (kept) merge(kept, node);
    // Moving a node would take its focus and selection, so the others move around it.
    if (kept === next || kept?.contains(document.activeElement) || kept?.contains(selected)) next = kept.nextSibling;
    else old.insertBefore(kept ?? node, next);
  }
}

function show(page) {
  const focused = document.activeElement;
  const around = focused.closest("section[tabindex]");
  for (const id of LIVE_PARTS) merge(byId(id), page.getElementById(id));
  document.title = page.title;
  if (!focused.isConnected) (around?.isConnected ? around : byId("view")).focus({ preventScroll: true });
}

// A link to another page of a lock's holders, queue or history names the section in its query.
function showPagedSection() {
  const query = new URLSearchParams(location.search);
  const id = ["holders", "queue", "history"].find((part) => query.has(part));
  if (id) byId(id)?.scrollIntoView();
}

// Refreshing

let shownAt = null;
let refreshing = new AbortController();
let timer;

function setUnreachable(isUnreachable) {
  document.body.classList.toggle("unreachable", isUnreachable);
  byId("unreachable").hidden = !isUnreachable;
  if (!isUnreachable) return;
  document.title = "Not responding · raftlock";
  const time = shownAt?.toISOString().slice(11, 19);
  byId("shown-since").textContent = time ? `What you see is from ${time} UTC, and may be out of date.` : "";
  for (const button of document.querySelectorAll("[data-force]")) button.disabled = true;
}

async function refresh() {
  clearTimeout(timer);
  refreshing.abort();
  const { signal } = (refreshing = new AbortController());
  const silence = setTimeout(setUnreachable, SILENT_MS, true);
  try {
    const response = await ask(`web/view${location.search}`, {
      signal: AbortSignal.any([signal, AbortSignal.timeout(ABANDON_MS)]),
    });
    const html = await response.text();
    signal.throwIfAborted();
    const page = new DOMParser().parseFromString(policy?.createHTML(html) ?? html, "text/html");
    // A proxy answers for a node that is down with a page of its own.
    if (!LIVE_PARTS.every((id) => page.getElementById(id))) throw new Error(`HTTP ${response.status}`);
    if (response.status === 401) keep(null);
    if (response.status === 401 || response.status === 403) dialog.close();
    show(page);
    if (!shownAt) showPagedSection();
    shownAt = new Date();
    setUnreachable(false);
    if (byId("credential")) return byId("credential").focus();
  } catch {
    if (signal.aborted) return;
    setUnreachable(true);
  } finally {
    clearTimeout(silence);
  }
  if (!document.hidden) timer = setTimeout(refresh, REFRESH_MS);
}

// A hidden tab asks for nothing. When it returns, what it shows is not live until the node has answered.
document.addEventListener("visibilitychange", () => {
  if (document.hidden || byId("credential")) return;
  byId("live")?.remove();
  byId("view").classList.add("stale");
  refresh();
});

// The back button must not bring back a view from before a sign-out.
addEventListener("pageshow", (event) => event.persisted && location.reload());

// Searching

let typing;

function search() {
  clearTimeout(typing);
  const query = new URLSearchParams({ view: "locks", by: byId("by").value, q: byId("q").value });
  history.replaceState(null, "", `?${query}`);
  refresh();
}

document.addEventListener("input", ({ target }) => {
  if (!target.matches("#search[data-instant] *")) return;
  clearTimeout(typing);
  typing = setTimeout(search, TYPING_MS);
});

document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target.closest("input, dialog")) return;
  if (!byId("q")) return;
  event.preventDefault();
  byId("q").focus();
});

// Force-release. The dialog copies the grant when it opens, and no refresh changes it.

const dialog = byId("force");
let grant;
let outcomeTimer;

function confirmForce(button) {
  grant = { resourceId: decodeURIComponent(button.dataset.force), lockToken: Number(button.dataset.token) };
  byId("force-grant").replaceChildren(...button.nextElementSibling.cloneNode(true).childNodes);
  dialog.querySelector("form").reset();
  byId("force-error").textContent = "";
  dialog.showModal();
}

// A visitor whose credential was revoked must not leave the grant behind in the page.
dialog.addEventListener("close", () => dialog.open || byId("force-grant").replaceChildren());

async function force(form) {
  const [confirm, error, asked] = [byId("force-confirm"), byId("force-error"), grant];
  const reason = byId("reason").value.trim();
  if (confirm.ariaDisabled) return;
  error.textContent = reason ? "" : "Give a reason.";
  if (!reason) return byId("reason").focus();
  const now = form.elements.when.value === "now";
  const token = `Token ${asked.lockToken}`;
  let tone = "bad";
  let outcome;
  confirm.ariaDisabled = "true";
  try {
    const response = await ask("web/force-release", {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify({ ...asked, reason, now }),
      signal: AbortSignal.timeout(ABANDON_MS),
    });
    if (response.status === 401) dialog.close();
    const answer = await response.json();
    if (!response.ok) outcome = `${answer.title}: ${answer.detail}.`;
    else if (!answer.ended) [tone, outcome] = ["warn", `${token} no longer held the lock. Nothing was changed.`];
    else if (now) [tone, outcome] = ["good", `${token} was force-released.`];
    else [tone, outcome] = ["good", `${token} can no longer be renewed. The lock is freed when its lease expires.`];
  } catch {
    outcome = `No answer came, so token ${asked.lockToken} may or may not have been ended. Trying again is safe.`;
  }
  confirm.ariaDisabled = null;
  if (dialog.open && grant === asked) {
    if (tone === "bad") return void (error.textContent = outcome);
    dialog.close();
  }
  report(tone, outcome);
  refresh();
}

function report(tone, text) {
  const banner = Object.assign(document.createElement("p"), { className: `banner ${tone}`, textContent: text });
  byId("outcome").replaceChildren(banner);
  clearTimeout(outcomeTimer);
  outcomeTimer = setTimeout(() => banner.remove(), OUTCOME_MS);
}

document.addEventListener("click", ({ target }) => {
  if (target.dataset.force) confirmForce(target);
  else if (target.id === "force-cancel") dialog.close();
  else if (target.id === "sign-out") {
    localStorage.removeItem("signIn");
    signOut();
  }
});

document.addEventListener("submit", (event) => {
  event.preventDefault();
  if (event.target.id === "search") search();
  else if (event.target.id === "sign-in-form") signIn();
  else force(event.target);
});

document.body.classList.toggle("secure", isSecureContext);
keep(stored());
if (!credential()) tabs.postMessage({ wanted: true });
refresh();
