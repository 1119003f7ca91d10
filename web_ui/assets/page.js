// Keeps the page current, and sends its forms and files. All HTML comes from the server; this script only adds text.

const REFRESH_MS = 5000;
// Older data is not shown as the present state.
const AGE_MAX_MS = 10000;
const TYPING_PAUSE_MS = 150;
const MESSAGE_MS = 5000;
// Browsers drop downloads that begin too quickly after each other.
const DOWNLOAD_PAUSE_MS = 250;

const [app, dialog, tray, stale] = ["app", "dialog", "tray", "stale"].map((id) => document.getElementById(id));

function element(name, className = "", ...children) {
  const made = Object.assign(document.createElement(name), { className });
  made.append(...children);
  return made;
}

const parse = (html) => new DOMParser().parseFromString(html, "text/html");

async function load(address) {
  const response = await fetch(address, { signal: AbortSignal.timeout(AGE_MAX_MS) });
  // The session has ended. The server answers a reload with the login form.
  if (response.redirected) location.reload();
  if (!response.ok || response.redirected) throw new Error(`the server answers ${response.status}`);
  return parse(await response.text());
}

// What tells a node from its siblings. A row must never become another one: its buttons may have the focus.
const keyOf = (node) => node.id || (node.localName === "tr" && node.querySelector("[data-ask]")?.dataset.ask) || "";

// Changes a node until it equals another one. What stays the same keeps its focus, scroll position and typed text.
function morph(old, fresh) {
  if (old.nodeName !== fresh.nodeName) return old.replaceWith(fresh);
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.nodeValue !== fresh.nodeValue) old.nodeValue = fresh.nodeValue;
    return;
  }
  if (old.open) fresh.open = true;
  for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  const children = [...fresh.childNodes];
  const keys = new Set(children.map(keyOf));
  for (const child of [...old.children]) if (keyOf(child) && !keys.has(keyOf(child))) child.remove();
  children.forEach((child, index) => {
    const present = old.childNodes[index] ?? null;
    if (present && keyOf(present) === keyOf(child)) morph(present, child);
    else old.insertBefore(child, present);
  });
  while (old.childNodes.length > children.length) old.lastChild.remove();
}

// Refreshing

let loadedAt = Date.now();
let hasFailed = false;
let latestLoad = 0;
let runningLoads = 0;
let title = document.title;

// The result of a search is not refreshed, and says so itself.
const isStill = () => app.querySelector("[data-still]") !== null;

function showAge() {
  const age = Date.now() - loadedAt;
  const isStale = hasFailed || (age > AGE_MAX_MS && !isStill());
  const why = hasFailed ? "The page can't be refreshed." : "The page is not up to date.";
  const text = isStale ? `${why} It shows the state of ${new Date(loadedAt).toLocaleTimeString()}.` : "";
  document.body.classList.toggle("stale", isStale);
  if (stale.textContent !== text) stale.textContent = text;
  document.title = isStale ? `(old) ${title}` : title;
}

// Shows the screen at the present address. Returns whether it did.
async function refresh({ isNewScreen = false } = {}) {
  const number = ++latestLoad;
  runningLoads++;
  const fresh = await load(location.href).catch(() => null);
  runningLoads--;
  if (number !== latestLoad) return false;
  hasFailed = !fresh?.getElementById("app");
  if (!hasFailed) {
    if (isNewScreen) app.querySelector("main").replaceChildren();
    const kept = new Set(selected().map((box) => box.value));
    morph(app, fresh.getElementById("app"));
    select((box) => kept.has(box.value));
    [title, loadedAt] = [fresh.title, Date.now()];
    drawCursor();
  }
  showAge();
  return !hasFailed;
}

function refreshIfIdle() {
  if (!document.hidden && runningLoads === 0 && !isStill()) refresh();
  showAge();
}

// Changes the screen without loading a new document, so that uploads go on.
async function go(address, { stays }) {
  history.pushState(null, "", address);
  const hadPanel = document.getElementById("panel") !== null;
  if (!(await refresh({ isNewScreen: !stays }))) return;
  for (const search of app.querySelectorAll("[name=find]")) search.value = search.defaultValue;
  const panel = document.getElementById("panel");
  if (!stays) {
    scrollTo(0, 0);
    app.querySelector("main").focus({ preventScroll: true });
  }
  if (panel && (!hadPanel || getComputedStyle(panel).position !== "sticky")) panel.scrollIntoView({ block: "nearest" });
}

function search(form) {
  history.replaceState(null, "", `${form.getAttribute("action")}?${new URLSearchParams(new FormData(form))}`);
  refresh();
}

// Selection

const checkboxes = () => [...app.querySelectorAll("[name=entry]")];
const selected = () => checkboxes().filter((box) => box.checked);

function select(isSelected) {
  for (const box of checkboxes()) box.checked = isSelected(box);
  const [all, count] = [document.getElementById("select-all"), selected().length];
  if (!all) return;
  all.checked = count === checkboxes().length;
  all.indeterminate = count > 0 && !all.checked;
}

// The server has encoded the values.
const withSelection = (address) => address + selected().map((box) => `&entry=${box.value}`).join("");

async function downloadSelected() {
  const links = selected().map((box) => box.closest("tr").querySelector("a[download]")?.cloneNode());
  if (!links.every(Boolean)) toast(element("div", "toast", element("p", "", "Only files are downloaded. gfs get -r fetches directories.")));
  for (const link of links.filter(Boolean)) {
    link.click();
    await new Promise((resolve) => setTimeout(resolve, DOWNLOAD_PAUSE_MS));
  }
}

// Sessions

// A random name for this browser, by which the server finds its sessions. It is no secret: other pages of this origin can
// read it, but only a tab is led to the secret path of a session. The storage is hidden from other ports of this host.
function browserName() {
  const digits = [...crypto.getRandomValues(new Uint8Array(32))].map((byte) => (byte % 16).toString(16));
  return (localStorage.browser ??= digits.join(""));
}

async function resumeSession() {
  const next = document.querySelector("#login:not(:has(.failure)) [name=next]");
  if (!next || !localStorage.browser) return;
  // Two servers at one address would send the browser back and forth.
  if (document.getElementById("unknown-login") && Date.now() - sessionStorage.resumedAt < AGE_MAX_MS) return;
  const directory = `resume/${encodeURIComponent(browserName())}`;
  if ((await (await fetch(`${directory}/check`)).text()).trim() !== "yes") return;
  sessionStorage.resumedAt = Date.now();
  location.replace(`${directory}/enter?${new URLSearchParams({ next: next.value })}`);
}

// Without the storage, the user logs in again.
resumeSession().catch(() => {});
document.getElementById("login")?.addEventListener("formdata", ({ formData }) => formData.set("browser", browserName()), true);

// Dialogs

function toast(content) {
  tray.querySelector(".toast:not(.upload)")?.remove();
  tray.append(content);
  setTimeout(() => content.remove(), MESSAGE_MS);
}

function showDialog(content) {
  dialog.replaceChildren(content);
  if (!dialog.open) dialog.showModal();
  const first = dialog.querySelector("input, textarea") ?? dialog.querySelector("[data-close]");
  first.focus();
  if (first.name === "to") first.select();
}

function message(heading, text) {
  const close = element("button", "primary", "Close");
  close.dataset.close = "";
  const top = Object.assign(element("h2", "", heading), { id: "dialog-title" });
  return element("div", "dialog", top, element("p", "failure", text), element("footer", "", close));
}

const unknownOutcome = (why = "The connection broke before an answer came.") =>
  message("The outcome is unknown", `${why} Check whether the change was made before you try again.`);

// What to tell the user about an answer that a proxy has made up.
function proxyProblem(status) {
  const ask = "Ask an administrator to raise it (in nginx:";
  if (status === 413) return `This is larger than the limit of a proxy in front of the web UI. ${ask} client_max_body_size).`;
  if (status === 414) return `This path is longer than the limit of a proxy in front of the web UI. ${ask} large_client_header_buffers).`;
  return `A proxy has answered in the place of the web UI, with the status ${status}.`;
}

// The answer to a form: a message or a dialog. `isOwn` says whether the web UI has sent it.
function answerIn({ status, isOwn, text, mayChange = true }) {
  if (isOwn) return parse(text).querySelector(".toast, .dialog") ?? message("Nothing was changed", text);
  // After any other status, the proxy may have passed the request on.
  const isRefusal = status >= 400 && status < 500 && status !== 408;
  return isRefusal || !mayChange ? message("Nothing was changed", proxyProblem(status)) : unknownOutcome(proxyProblem(status));
}

// Fields go into the body, because proxies refuse long addresses.
async function post(address, fields, signal) {
  const response = await fetch(address, { method: "POST", body: new URLSearchParams(fields), signal });
  return { status: response.status, isOwn: response.headers.has("gfs-page"), text: await response.text() };
}

const fieldsOf = (form) => `${form.dataset.fields}&${new URLSearchParams(new FormData(form))}`;

async function fetchDialog(address) {
  const failed = () => message("Nothing was changed", "The web UI gets no answer. Is gfs ui still running?");
  const [path, fields] = address.split("?");
  return post(path, fields, AbortSignal.timeout(AGE_MAX_MS)).then((answer) => answerIn({ ...answer, mayChange: false }), failed);
}

let latestPreview = 0;
async function preview(form) {
  const number = ++latestPreview;
  const answer = await post("preview", fieldsOf(form), AbortSignal.timeout(AGE_MAX_MS)).catch(() => null);
  const fresh = answer?.isOwn && parse(answer.text).getElementById("preview");
  if (fresh && number === latestPreview && form.isConnected) morph(form.querySelector("#preview"), fresh);
}

// A form is sent once. Whatever happens, the script never repeats it.
async function send(form) {
  const fields = fieldsOf(form);
  for (const button of form.querySelectorAll("footer button")) button.disabled = true;
  const answer = await post("act", fields).then(answerIn, () => unknownOutcome());
  if (answer.matches(".toast")) {
    if (form.isConnected) dialog.close();
    toast(answer);
  } else {
    showDialog(answer);
  }
  refresh();
}

// Uploads

let uploads = Promise.resolve();
let runningUploads = 0;

// Shows a dialog once no other is open. Returns the fields of its form, or nothing if it is closed without being sent.
async function askUser(content) {
  const closed = () => new Promise((resolve) => dialog.addEventListener("close", resolve, { once: true }));
  while (dialog.open) await closed();
  let fields = null;
  content.addEventListener("submit", (event) => {
    event.preventDefault();
    event.stopPropagation();
    fields = fieldsOf(content);
    dialog.close();
  });
  showDialog(content);
  await closed();
  return fields;
}

// Sends a file, which the browser streams from its disk. Returns the answer, or nothing if the user has stopped it.
function sendFile(fields, file, progress) {
  return new Promise((resolve) => {
    const request = new XMLHttpRequest();
    progress.stop = () => request.abort();
    request.upload.onprogress = (event) => progress.show(event.loaded);
    request.onload = () => resolve(answerIn({ status: request.status, isOwn: request.getResponseHeader("gfs-page") !== null, text: request.responseText }));
    request.onerror = () => resolve(unknownOutcome());
    request.onabort = () => resolve(null);
    request.open("POST", `upload?${fields}`);
    request.send(file);
  });
}

// Asks whether to replace a file, unless the user has answered for all. Returns the fields of the form, or nothing to skip it.
async function askToReplace(form, progress) {
  const typed = form.querySelector("[name=typed]");
  if (progress.forAll === "skip") return null;
  // Files that would be gone for good need their own consent.
  if (progress.forAll === "replace for good" || (progress.forAll === "replace" && !typed)) {
    if (typed) typed.value = form.querySelector(".typed").textContent;
    return fieldsOf(form);
  }
  if (progress.hasMore) {
    const button = (label, onclick) => Object.assign(element("button", "", label), { type: "button", onclick });
    const skip = form.querySelector("[data-close]");
    const skipAll = button("Skip all", () => {
      progress.forAll = "skip";
      dialog.close();
    });
    const replaceAll = button("Replace all", () => {
      if (!form.reportValidity()) return;
      progress.forAll = typed ? "replace for good" : "replace";
      form.requestSubmit();
    });
    skip.textContent = "Skip";
    skip.after(skipAll, replaceAll);
  }
  return askUser(form);
}

async function uploadFile(directory, { name, file }, progress) {
  const path = `${directory.replace(/\/$/, "")}/${name}`;
  const answer = await fetchDialog(`ask?${new URLSearchParams({ do: "upload", path, parents: name.includes("/") ? "yes" : "" })}`);
  const ask = answer.matches("form") ? askToReplace : askUser;
  const fields = "atOnce" in answer.dataset ? fieldsOf(answer) : await ask(answer, progress);
  if (!fields || progress.isStopped) return false;
  const outcome = await sendFile(fields, file, progress);
  if (!outcome || outcome.matches(".toast")) return outcome !== null;
  // The next files would probably fail in the same way.
  progress.isStopped = true;
  const heading = outcome.matches("form") ? "The upload has failed" : outcome.querySelector("h2").textContent;
  await askUser(message(heading, outcome.querySelector(".failure").textContent));
  return false;
}

async function uploadAll(directory, files) {
  const [text, bar, stop] = [element("p"), element("progress"), element("button", "", "Stop")];
  const box = element("div", "toast upload", element("div", "", text, bar), stop);
  let [sentBytes, stored] = [0, 0];
  const progress = { isStopped: false, forAll: null, hasMore: false, stop() {}, show: (bytes) => (bar.value = sentBytes + bytes) };
  bar.max = files.reduce((sum, { file }) => sum + file.size, 1);
  bar.ariaLabel = "Upload";
  stop.onclick = () => {
    progress.isStopped = true;
    progress.stop();
  };
  tray.append(box);
  for (const [index, entry] of files.entries()) {
    if (progress.isStopped) break;
    text.textContent = `Uploading file ${index + 1} of ${files.length}`;
    progress.hasMore = index + 1 < files.length;
    if (await uploadFile(directory, entry, progress)) stored++;
    sentBytes += entry.file.size;
  }
  await refresh();
  box.remove();
  toast(element("div", "toast", element("p", "", `Uploaded ${stored} of ${files.length} file${files.length === 1 ? "" : "s"}.`)));
}

function upload(directory, files) {
  runningUploads++;
  uploads = uploads
    .then(async () => uploadAll(directory, await files))
    .catch((error) => askUser(message("The upload has failed", error.message)))
    .finally(() => runningUploads--);
}

// The files in a dropped file or folder, each with its path from there.
async function filesIn(entry) {
  const called = (method, target) => new Promise(method.bind(target));
  if (entry.isFile) return [{ name: entry.fullPath.slice(1), file: await called(entry.file, entry) }];
  const reader = entry.createReader();
  let files = [];
  for (let batch; (batch = await called(reader.readEntries, reader)).length > 0; ) {
    files = files.concat(...(await Promise.all(batch.map(filesIn))));
  }
  return files;
}

const dropDirectory = () => app.querySelector("[data-drop]")?.dataset.drop;
const named = (file) => ({ name: file.name, file });

function pickFiles() {
  const [input, directory] = [Object.assign(element("input"), { type: "file", multiple: true }), dropDirectory()];
  input.onchange = () => upload(directory, [...input.files].map(named));
  input.click();
}

function drop(event) {
  const items = [...event.dataTransfer.items].filter((item) => item.kind === "file");
  const found = items.map((item) => (item.webkitGetAsEntry() ? filesIn(item.webkitGetAsEntry()) : named(item.getAsFile())));
  upload(dropDirectory(), Promise.all(found).then((files) => files.flat()));
}

// Charts

// The chart that is being read, and the place in it, from 0 to 100.
let cursor = null;

function readingsOf(plot) {
  const rows = plot.dataset.readings.split(";").filter(Boolean).map((text) => text.split("|"));
  const readings = rows.map(([at, x, y1, y2, ...texts]) => ({ at: +at, x: +x, heights: [y1, y2], texts }));
  const distance = (index) => Math.abs(readings[index].x - cursor.x);
  return [readings, [...readings.keys()].reduce((best, index) => (distance(index) < distance(best) ? index : best), 0)];
}

function drawCursor() {
  app.querySelector(".cursor")?.remove();
  if (!cursor?.plot.isConnected) return;
  const [readings, nearest] = readingsOf(cursor.plot);
  const reading = readings[nearest];
  if (!reading) return;
  const box = element("div", "", element("small", "", new Date(reading.at).toLocaleTimeString()));
  const line = element("div", reading.x > 50 ? "cursor late" : "cursor", box);
  box.role = "status";
  line.style.left = `${reading.x}%`;
  cursor.plot.querySelectorAll(".end").forEach((label, index) => {
    const [tone, dot] = [label.classList[1], element("i", label.classList[1])];
    dot.style.top = `${reading.heights[index]}%`;
    line.append(dot);
    box.append("\n", element("span", `swatch ${tone}`), element("strong", "", reading.texts[index]), ` ${label.textContent}`);
  });
  cursor.plot.append(line);
}

function moveCursor(plot, x) {
  if (!plot && !cursor) return;
  cursor = plot && { plot, x };
  drawCursor();
}

// Events

async function copy(button) {
  const code = button.parentElement.querySelector("code");
  // Browsers offer the clipboard only to HTTPS and loopback.
  if (navigator.clipboard) await navigator.clipboard.writeText(code.textContent);
  else getSelection().selectAllChildren(code), document.execCommand("copy");
  button.classList.add("copied");
  setTimeout(() => button.classList.remove("copied"), 1500);
}

addEventListener("click", async (event) => {
  const target = event.target.closest("a[href], button");
  if (!target) return;
  if ("copy" in target.dataset) copy(target);
  else if ("close" in target.dataset) dialog.close();
  else if ("pick" in target.dataset) pickFiles();
  else if ("downloadSelected" in target.dataset) downloadSelected();
  else if (target.dataset.askSelected) showDialog(await fetchDialog(withSelection(target.dataset.askSelected)));
  else if (target.dataset.ask) showDialog(await fetchDialog(target.dataset.ask));
  else if (app && target.href && !target.hasAttribute("download") && !(event.ctrlKey || event.metaKey || event.shiftKey)) {
    event.preventDefault();
    go(target.href, { stays: "stay" in target.dataset });
  }
});

// The login form and the page of a secured master have no frame, and nothing to refresh.
if (app) {
  let typing;
  addEventListener("input", ({ target: { form } }) => {
    clearTimeout(typing);
    if (form) typing = setTimeout(() => form.isConnected && (form.matches(".search") ? search : preview)(form), TYPING_PAUSE_MS);
  });
  app.addEventListener("change", ({ target }) => select((box) => (target.id === "select-all" ? target : box).checked));
  addEventListener("submit", (event) => {
    if (event.target.matches("#logout")) return;
    event.preventDefault();
    clearTimeout(typing);
    (event.target.matches(".search") ? search : send)(event.target);
  });
  // A secret must not stay in the document.
  dialog.addEventListener("close", () => dialog.open || dialog.replaceChildren());
  addEventListener("popstate", () => refresh({ isNewScreen: true }));
  addEventListener("beforeunload", (event) => runningUploads > 0 && event.preventDefault());
  for (const type of ["dragover", "dragleave", "drop"]) {
    addEventListener(type, (event) => {
      if (!event.dataTransfer.types.includes("Files")) return;
      event.preventDefault();
      document.body.classList.toggle("dropping", type === "dragover");
      if (type === "drop" && dropDirectory()) drop(event);
    });
  }
  addEventListener("pointermove", ({ target, clientX }) => {
    if (target.dateTime) target.title = new Date(target.dateTime).toLocaleString();
    const plot = target.closest?.(".plot");
    const box = plot?.getBoundingClientRect();
    moveCursor(plot, plot && (100 * (clientX - box.left)) / box.width);
  });
  addEventListener("focusin", ({ target }) => moveCursor(target.closest?.(".plot"), cursor?.x ?? 100));
  addEventListener("keydown", ({ key, target }) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (!step || !target.matches(".plot")) return;
    cursor = { plot: target, x: cursor?.x ?? 100 };
    const [readings, nearest] = readingsOf(target);
    moveCursor(target, readings[nearest + step]?.x ?? cursor.x);
  });
  document.addEventListener("visibilitychange", refreshIfIdle);
  setInterval(refreshIfIdle, REFRESH_MS);
  setInterval(showAge, 500);
}
