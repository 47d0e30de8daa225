// Keeps the page up to date and adds the controls that need a script. The server renders all content.
import { drawCharts } from "./charts.js";

/** The server sends an event every second or two. After this many milliseconds without one, the page is out of date. */
const maxSilence = 8000;

const root = document.documentElement;
const pause = /** @type {HTMLButtonElement} */ (document.getElementById("pause"));

/** @type {EventSource | undefined} */
let events;
/** @type {string | undefined} content that has been received but not shown yet */
let pending;
let pointerDown = false;
/** @type {ReturnType<typeof setTimeout> | undefined} */
let silence;

/** @param {"live" | "paused" | "offline"} state */
function showConnection(state) {
  root.dataset.connection = state;
  const notice = /** @type {HTMLElement} */ (document.getElementById("offline"));
  notice.hidden = state !== "offline";
}

/** Shows the latest content, but keeps the focus, the scroll positions and whatever the user has typed or opened. */
function update() {
  if (pending === undefined || pointerDown) return; // do not disturb a click
  if (getSelection()?.isCollapsed === false) return showConnection("paused");
  showConnection("live");
  Idiomorph.morph(/** @type {HTMLElement} */ (document.querySelector("main")), pending, {
    morphStyle: "innerHTML",
    callbacks: {
      beforeNodeMorphed: (node) => !(node instanceof Element && node.hasAttribute("data-keep")),
      beforeAttributeUpdated: (name) => name !== "open",
    },
  });
  pending = undefined;
  drawCharts();
}

function awaitEvent() {
  clearTimeout(silence);
  silence = setTimeout(() => showConnection("offline"), maxSilence);
}

/** Follows the page's event stream. Hidden tabs do not, so they cost the cluster nothing. */
function connect() {
  events?.close();
  clearTimeout(silence);
  pending = undefined;
  if (pause.ariaPressed === "true") return showConnection("paused");
  if (document.hidden) return;
  events = new EventSource(location.pathname + location.search);
  awaitEvent();
  events.addEventListener("unchanged", () => {
    awaitEvent();
    if (root.dataset.connection === "offline") showConnection("live");
  });
  events.addEventListener("message", ({ data }) => {
    awaitEvent();
    pending = JSON.parse(data);
    update();
  });
  events.addEventListener("error", () => {
    pending = undefined;
    showConnection("offline");
  });
}

function toggleTheme() {
  const systemDark = matchMedia("(prefers-color-scheme: dark)").matches;
  const dark = root.dataset.theme === "system" ? systemDark : root.dataset.theme === "dark";
  root.dataset.theme = dark !== systemDark ? "system" : dark ? "light" : "dark";
  localStorage.setItem("theme", root.dataset.theme);
  drawCharts();
}

/** @param {HTMLElement} button */
async function copy(button) {
  await navigator.clipboard.writeText(button.dataset.copy ?? "");
  button.classList.add("copied");
  setTimeout(() => button.classList.remove("copied"), 1200);
}

/**
 * Flips one of the switches of `perigee dev`.
 * @param {HTMLElement} button
 */
async function setFault(button) {
  button.ariaBusy = "true";
  const problem = await fetch(button.dataset.post ?? "", { method: "POST" }).then((response) => response.text(), String);
  /** @type {HTMLElement} */ (document.getElementById("fault-error")).textContent = problem;
  button.ariaBusy = null;
  pause.ariaPressed = "false";
  connect();
}

/**
 * Applies a form of filters without leaving the page, so that the focus stays where it is.
 * @param {HTMLFormElement} form
 */
function applyFilters(form) {
  const query = new URLSearchParams();
  for (const [name, value] of new FormData(form)) if (value !== "") query.append(name, String(value));
  for (const name of ["range", "sort"]) {
    const value = new URLSearchParams(location.search).get(name);
    if (value) query.set(name, value);
  }
  history.replaceState(null, "", query.size > 0 ? `?${query}` : location.pathname);
  pause.ariaPressed = "false";
  connect();
}

for (const name of ["change", "submit"]) {
  document.addEventListener(name, (event) => {
    const form = event.target instanceof Element ? event.target.closest("form") : null;
    if (!form?.hasAttribute("data-keep")) return;
    event.preventDefault();
    applyFilters(form);
  });
}
document.addEventListener("click", ({ target }) => {
  const button = target instanceof Element ? target.closest("button") : null;
  if (button?.dataset.copy) void copy(button);
  if (button?.dataset.post) void setFault(button);
  if (button?.id === "theme") toggleTheme();
  if (button === pause) {
    pause.ariaPressed = String(pause.ariaPressed !== "true");
    connect();
  }
});
document.addEventListener("keydown", (event) => {
  if (event.key === "/" && !event.ctrlKey && !event.metaKey && !(event.target instanceof HTMLInputElement)) {
    event.preventDefault();
    document.getElementById("search")?.focus();
  }
});
document.addEventListener("pointerdown", () => (pointerDown = true));
for (const name of ["pointerup", "pointercancel", "contextmenu"]) {
  document.addEventListener(name, () => {
    pointerDown = false;
    setTimeout(update); // after the click
  });
}
document.addEventListener("selectionchange", update);
document.addEventListener("visibilitychange", connect);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", drawCharts);

drawCharts();
connect();
