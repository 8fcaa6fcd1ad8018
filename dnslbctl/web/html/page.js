// Refreshes the page in place, filters the names, explains the days of the bars, and shows STALE.
// It takes all wording from the document, and never turns text into markup.
"use strict";

const STALE_S = 60;
const STALE_AFTER_FAILURE_S = 15;
const REQUEST_TIMEOUT_S = 20;
const DAY_MS = 86_400_000;

const byId = (id) => document.getElementById(id);
const page = byId("page");
const tip = byId("tip");

// ------------------------------------------------------------------------------------- staleness

let title = document.title;
let wasRenderedStale = page.classList.contains("stale");
let hasRefreshFailed = false;
// How far the web server's clock is ahead of the visitor's, which may be wrong.
let clockOffsetMs = 0;

function showStaleness() {
  const ageS = (Date.now() + clockOffsetMs) / 1000 - page.dataset.updated;
  const isStale = wasRenderedStale || ageS > (hasRefreshFailed ? STALE_AFTER_FAILURE_S : STALE_S);
  page.classList.toggle("stale", isStale);
  document.title = isStale ? page.dataset.staleTitle : title;
}

function readClock(response) {
  const sentMs = Date.parse(response.headers.get("Date"));
  const cachedMs = 1000 * Number(response.headers.get("Age"));
  if (Number.isFinite(sentMs + cachedMs)) clockOffsetMs = sentMs + cachedMs - Date.now();
}

// ---------------------------------------------------------------------------------------- filter

// The filter lives in the query string, so that it survives a reload and can be shared.
const filter = new URLSearchParams(location.search);
const FILTER_IDS = ["q", "label", "state"];

function applyFilter(root) {
  if (!root.getElementById("filter")) return;
  const [text, label, state] = FILTER_IDS.map((id) => filter.get(id) ?? "");
  const words = text.toLowerCase().split(/\s+/).filter(Boolean);
  const hasLabel = (row) => [...row.querySelectorAll(".label")].some((l) => l.textContent === label);
  const hasWords = (row) => {
    const cells = row.querySelectorAll(".name, .state, .servers, .note");
    const rowText = [...cells].map((cell) => cell.textContent.toLowerCase()).join(" ");
    return words.every((word) => rowText.includes(word));
  };
  const rows = [...root.getElementById("rows").children];
  for (const row of rows) {
    const isMatch =
      (!state || row.dataset.state === state) &&
      (!label || hasLabel(row)) &&
      (!words.length || hasWords(row));
    row.hidden = !isMatch;
  }
  const matchCount = rows.filter((row) => !row.hidden).length;
  const counts = [matchCount, rows.length].map((n) => n.toLocaleString("en"));
  root.getElementById("matches").textContent = text || label || state ? counts.join(" / ") : "";
  root.getElementById("no-match").hidden = matchCount > 0 || !rows.length;
}

function showFilter() {
  for (const id of FILTER_IDS) {
    const control = byId(id);
    const value = filter.get(id) ?? "";
    if (!control) continue;
    // A chosen label stays chosen while no name has it.
    if (control.options && ![...control.options].some((option) => option.value === value)) {
      control.add(new Option(value, value));
    }
    if (control.value !== value) control.value = value;
  }
}

document.addEventListener("input", ({ target }) => {
  if (target.value) filter.set(target.id, target.value);
  else filter.delete(target.id);
  applyFilter(document);
  history.replaceState(null, "", filter.size ? `?${filter}` : location.pathname);
});

// ------------------------------------------------------------------------------------------ days

let selected = null;

function selectDay(bar, wantedDay) {
  const { days, notes } = bar.dataset;
  const day = Math.max(0, Math.min(wantedDay, days.length - 1));
  const legend = byId("legend");
  const date = new Date(Date.parse(legend.dataset.firstDate) + day * DAY_MS);
  const label = legend.querySelector(`[data-kind="${days[day]}"]`).textContent;
  const lines = [date.toISOString().slice(0, 10), ...(JSON.parse(notes ?? "{}")[day] ?? [label])];
  if (selected?.bar !== bar) clearDay();
  selected = { bar, day };
  bar.classList.add("selected");
  bar.style.setProperty("--day", day);
  bar.setAttribute("aria-valuenow", day);
  bar.setAttribute("aria-valuetext", lines.join("; "));
  tip.replaceChildren(
    ...lines.map((textContent) => Object.assign(document.createElement("p"), { textContent })),
  );
  tip.hidden = false;
  placeTip(bar.getBoundingClientRect(), (day + 0.5) / days.length);
}

function placeTip(bar, fraction) {
  const margin = 8;
  const leftMax = document.documentElement.clientWidth - tip.offsetWidth - margin;
  const left = Math.min(bar.left + fraction * bar.width - tip.offsetWidth / 2, leftMax);
  const above = bar.top - tip.offsetHeight - margin;
  tip.style.left = `${scrollX + Math.max(left, margin)}px`;
  tip.style.top = `${scrollY + (above >= 0 ? above : bar.bottom + margin)}px`;
}

function clearDay() {
  selected?.bar.classList.remove("selected");
  selected = null;
  tip.hidden = true;
}

function onPointer({ target, clientX }) {
  if (!target.matches?.(".bar")) {
    if (selected?.bar !== document.activeElement) clearDay();
    return;
  }
  const { left, width } = target.getBoundingClientRect();
  selectDay(target, Math.floor(((clientX - left) / width) * target.dataset.days.length));
}

function dayAfterKey(key, { days }, day) {
  const isOutage = (letter) => !"un".includes(letter);
  const previous = [...days].findLastIndex((letter, i) => i < day && isOutage(letter));
  const next = [...days].findIndex((letter, i) => i > day && isOutage(letter));
  return {
    ArrowLeft: day - 1,
    ArrowRight: day + 1,
    PageUp: previous < 0 ? day : previous,
    PageDown: next < 0 ? day : next,
    Home: 0,
    End: Infinity,
  }[key];
}

document.addEventListener("pointermove", onPointer);
document.addEventListener("pointerdown", onPointer);
document.addEventListener("focusin", ({ target }) => {
  if (target.matches(".bar") && selected?.bar !== target) selectDay(target, Infinity);
});
document.addEventListener("focusout", ({ target }) => {
  if (target === selected?.bar) clearDay();
});
document.addEventListener("keydown", (event) => {
  const bar = event.target;
  if (event.key === "Escape") clearDay();
  if (!bar.matches(".bar") || event.altKey || event.ctrlKey || event.metaKey) return;
  const current = selected?.bar === bar ? selected.day : bar.dataset.days.length - 1;
  const day = dayAfterKey(event.key, bar.dataset, current);
  if (day === undefined) return;
  event.preventDefault();
  selectDay(bar, day);
});

// --------------------------------------------------------------------------------------- refresh

// Make a node equal to `fresh`. Children are kept where possible, and matched by id if they have one.
function morph(node, fresh) {
  if (node.isEqualNode(fresh)) return;
  if (node.nodeType !== Node.ELEMENT_NODE) {
    node.nodeValue = fresh.nodeValue;
    return;
  }
  for (const name of node.getAttributeNames()) {
    if (name !== "open" && !fresh.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
  const freshIds = new Set([...fresh.children].map((child) => child.id));
  const childById = new Map();
  for (const child of [...node.children].filter((child) => child.id)) {
    if (freshIds.has(child.id)) childById.set(child.id, child);
    else child.remove();
  }
  let cursor = node.firstChild;
  for (const wanted of [...fresh.childNodes]) {
    const isAlike = !cursor?.id && cursor?.nodeName === wanted.nodeName;
    const child = wanted.id ? childById.get(wanted.id) : isAlike && cursor;
    if (child) morph(child, wanted);
    if (child && child === cursor) cursor = cursor.nextSibling;
    else node.insertBefore(child || wanted, cursor);
  }
  while (cursor) {
    const next = cursor.nextSibling;
    cursor.remove();
    cursor = next;
  }
}

// Run `change`, and then scroll so that most of the visible names are where they were.
function keepingPosition(change) {
  const tops = [...(byId("rows")?.children ?? [])]
    .map((row) => [row, row.getBoundingClientRect().top])
    .filter(([row, top]) => !row.hidden && top >= 0 && top < innerHeight);
  const isAtTop = scrollY === 0;
  change();
  const shifts = tops
    .filter(([row]) => row.isConnected && !row.hidden)
    .map(([row, top]) => row.getBoundingClientRect().top - top)
    .sort((a, b) => a - b);
  if (!isAtTop && shifts.length) scrollBy(0, shifts[shifts.length >> 1]);
}

function adopt(fresh) {
  const freshPage = fresh.getElementById("page");
  // The policy has the hashes of the script and the style, which change with an upgrade.
  if (fresh.getElementById("policy").content !== byId("policy").content) location.reload();
  title = fresh.title;
  wasRenderedStale = freshPage.classList.contains("stale");
  applyFilter(fresh);
  const [focused, day] = [document.activeElement, selected];
  keepingPosition(() => morph(page, freshPage));
  showFilter();
  if (focused !== document.activeElement) focused.focus({ preventScroll: true });
  if (day?.bar.checkVisibility()) selectDay(day.bar, day.day);
  else clearDay();
}

let isRefreshing = false;

async function refresh() {
  if (isRefreshing) return;
  isRefreshing = true;
  try {
    const signal = AbortSignal.timeout(REQUEST_TIMEOUT_S * 1000);
    const response = await fetch(location.pathname, { cache: "no-store", signal });
    readClock(response);
    if (!response.ok) throw new Error(`HTTP ${response.status}`);
    adopt(new DOMParser().parseFromString(await response.text(), "text/html"));
    hasRefreshFailed = false;
  } catch (error) {
    console.warn("cannot refresh the page:", error);
    hasRefreshFailed = true;
  }
  isRefreshing = false;
  showStaleness();
}

document.documentElement.classList.add("scripted");
showFilter();
applyFilter(document);
showStaleness();
setInterval(showStaleness, 1000);
if (location.protocol === "file:") {
  setInterval(() => location.reload(), page.dataset.refresh * 1000);
} else {
  setInterval(refresh, page.dataset.refresh * 1000);
  // Browsers slow down the timers of a hidden tab.
  document.addEventListener("visibilitychange", () => document.hidden || refresh());
  fetch(location.pathname, { method: "HEAD", cache: "no-store" })
    .then(readClock, () => (hasRefreshFailed = true))
    .then(showStaleness);
}
