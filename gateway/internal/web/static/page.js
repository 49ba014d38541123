// The pages work without this. It refreshes them, copies commands, shows how far an upload is, and
// signs in by a link.
"use strict";

const byId = (id) => document.getElementById(id);
const parse = (html) => new DOMParser().parseFromString(html, "text/html");

document.documentElement.classList.add("script");

// notice puts a message into a place that screen readers watch, unless it is there already.
function notice(place, mood, text) {
  if (place.textContent === text) return;
  const p = document.createElement("p");
  p.className = `notice ${mood}`;
  p.textContent = text;
  place.replaceChildren(...(text ? [p] : []));
}

// Refreshing. Nodes stay and get new text, so that focus and a screen reader's place stay, too.

// keep reports whether text is to stay as it is, because the user has selected it. The verdict never
// does.
function keep(node) {
  const selection = getSelection();
  if (node.parentElement.closest("#verdict, #away")) return false;
  return !selection.isCollapsed && selection.getRangeAt(0).intersectsNode(node);
}

// The user opens details, and the script marks a command that it has copied.
const ours = (node, name) => name === "open" || (name === "class" && node.matches(".copy"));

// patch makes a node like a fresh one of the same kind.
function patch(node, fresh) {
  if (node.nodeType !== Node.ELEMENT_NODE) {
    if (node.data !== fresh.data && !keep(node)) node.data = fresh.data;
    return;
  }
  for (const name of new Set([...node.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (ours(node, name) || node.getAttribute(name) === value) continue;
    if (value === null) node.removeAttribute(name);
    else node.setAttribute(name, value);
  }
  // Each fresh child gets the first old one of its kind and key, if there is any.
  const kind = (child) => `${child.nodeName} ${child.id || child.dataset?.key}`;
  const old = new Map([...node.childNodes].map((child) => [kind(child), []]));
  for (const child of node.childNodes) old.get(kind(child)).push(child);
  const children = [...fresh.childNodes].map((child) => {
    const kept = old.get(kind(child))?.shift();
    if (kept) patch(kept, child);
    return kept ?? child;
  });
  for (const gone of [...old.values()].flat()) gone.remove();
  // A node that moves loses focus and selection, so the others move around the one that has them.
  const held = children.find((child) => child.contains(document.activeElement) || child.contains(getSelection().anchorNode));
  let at = node.firstChild;
  for (const child of children) {
    if (child === at || child === held) at = child.nextSibling;
    else node.insertBefore(child, at);
  }
}

let paused = false;
let fetching = false;
let timer;
let fetchedAt = new Date();

// freeze says why the page is not of now; "": it is.
function freeze(mood, why) {
  document.documentElement.classList.toggle("frozen", mood === "bad");
  notice(byId("trouble"), mood, why && `${why} This page was last updated at ${fetchedAt.toLocaleTimeString()}.`);
}

async function refresh() {
  if (fetching) return;
  fetching = true;
  let why = "The gateway is not responding.";
  try {
    const answer = await fetch(location.href, { signal: AbortSignal.timeout(12_000) });
    const fresh = parse(await answer.text());
    if (paused) return;
    if (answer.status === 401) return location.reload(); // to the sign-in page
    why = fresh.getElementById("outcome")?.textContent || why;
    if (!answer.ok || !fresh.getElementById("as-of")) throw new Error(why);
    for (const id of ["main", "as-of", "icon"]) patch(byId(id), fresh.getElementById(id));
    if (document.title !== fresh.title) document.title = fresh.title;
    document.body.dataset.refresh = fresh.body.dataset.refresh;
    fetchedAt = new Date();
    freeze("", "");
  } catch {
    freeze("bad", why);
    document.title = "No response · dfs";
    byId("icon").href = byId("icon").href.replace(/icon(-\w+)?\.svg/, "icon-bad.svg");
  } finally {
    fetching = false;
    schedule();
  }
}

// A tab that nobody sees keeps its title and icon right, at a slower pace.
function schedule() {
  clearTimeout(timer);
  const seconds = Number(document.body.dataset.refresh);
  if (seconds > 0 && !paused) timer = setTimeout(refresh, 1000 * (document.hidden ? 30 : seconds));
}

schedule();
document.addEventListener("visibilitychange", () => {
  if (!document.hidden && !paused && document.body.dataset.refresh > 0) refresh();
});
byId("pause")?.addEventListener("click", ({ target }) => {
  paused = !paused;
  target.textContent = paused ? "Resume refreshing" : "Pause refreshing";
  if (paused) {
    freeze("warn", "Refreshing is paused.");
    schedule();
  } else {
    refresh();
  }
});

// Copying. Where the clipboard is closed, as without HTTPS, the command is selected instead.

document.addEventListener("click", async ({ target }) => {
  const button = target.closest(".copy");
  if (!button) return;
  const code = button.previousElementSibling;
  try {
    await navigator.clipboard.writeText(code.textContent);
    button.classList.add("done");
    byId("said").textContent = "Copied.";
  } catch {
    getSelection().selectAllChildren(code);
    byId("said").textContent = "The command is selected. Copy it with the keyboard.";
  }
  setTimeout(() => {
    button.classList.remove("done");
    byId("said").textContent = "";
  }, 2000);
});

// Uploading. Names go in fields of their own, because a form's way to write them loses some.

// post sends the chosen files, or only their names, and returns the request when it has ended.
function post(form, bar, namesOnly) {
  const body = new FormData();
  if (namesOnly) body.append("check", "yes");
  if (form.elements.replace.checked) body.append("replace", "yes");
  for (const file of form.elements.file.files) {
    body.append("name", encodeURIComponent(file.name));
    body.append("file", namesOnly ? new Blob() : file, "file");
  }
  const request = new XMLHttpRequest();
  request.upload.onprogress = ({ loaded, total }) => (bar.value = namesOnly ? 0 : loaded / total);
  request.open("POST", form.action);
  request.send(body);
  return new Promise((resolve) => (request.onloadend = () => resolve(request)));
}

byId("upload")?.addEventListener("submit", async (event) => {
  event.preventDefault();
  const form = event.target;
  const [bar, button] = form.querySelectorAll("progress, button");
  const stay = (leaving) => leaving.preventDefault();
  notice(byId("outcome"), "", "");
  addEventListener("beforeunload", stay);
  bar.hidden = false;
  button.disabled = true;
  let request = await post(form, bar, true); // a refusal that comes while bytes are sent may get lost
  if (request.status === 204) request = await post(form, bar, false);
  removeEventListener("beforeunload", stay);
  bar.hidden = true;
  button.disabled = false;
  if (request.responseURL.includes("?stored=")) return location.assign(request.responseURL);
  const why = request.status === 401 ? "Your sign-in has expired. Reload the page and sign in again." : parse(request.responseText).getElementById("outcome")?.textContent;
  notice(byId("outcome"), "bad", why || "The upload was interrupted. Files that were sent completely may have been stored; the others were not.");
});

// Signing in by /in#CODE. The code leaves the address first, and so the browser's history.

function signIn() {
  const form = byId("by-link");
  if (!form || location.hash.length < 2 || location.pathname !== new URL(form.action).pathname) return;
  form.elements.code.value = location.hash.slice(1);
  history.replaceState(null, "", location.pathname);
  form.submit();
}

signIn();
addEventListener("hashchange", signIn);
