// Reloads the content of live pages, and marks stale data. The server renders everything.
"use strict";

const INTERVAL_MS = 3000;
const TIMEOUT_MS = 10_000;
const LIVE_STALE_MS = 10_000;
const STALE_MS = 120_000;

const view = () => document.getElementById("view");
const isLive = () => view().hasAttribute("data-live");
let updated = Date.now();
let failure = "";

function markStale() {
  const age = Date.now() - updated;
  const isStale = isLive() ? failure !== "" || age > LIVE_STALE_MS : age > STALE_MS && !view().querySelector(".form");
  const notice = document.getElementById("stale");
  const text = `Stale: this data is from ${new Date(updated).toISOString().slice(11, 19)} UTC. ${failure}`;
  if (notice.firstChild.textContent !== text) notice.firstChild.textContent = text;
  notice.hidden = !isStale;
  view().classList.toggle("stale", isStale && isLive());
}

async function refresh() {
  const response = await fetch(location.href, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  const fresh = page.getElementById("view");
  if (page.getElementById("token")) return "Your login has ended.";
  if (!response.ok || !fresh) return page.querySelector(".error")?.textContent ?? `The server answered ${response.status}.`;
  // Replacing the content would drop a selection or a click.
  const selection = getSelection();
  if (view().matches(":active") || (!selection.isCollapsed && view().contains(selection.anchorNode))) return "";
  const controls = () => [...view().querySelectorAll("a, button")];
  const focused = controls().indexOf(document.activeElement);
  view().replaceWith(fresh);
  controls()[focused]?.focus({ preventScroll: true });
  updated = Date.now();
  return "";
}

async function poll() {
  if (isLive() && !document.hidden) failure = await refresh().catch(() => "The server does not answer.");
  markStale();
  setTimeout(poll, INTERVAL_MS);
}

if (view()) {
  // The response to a form shows another page. With that page's address, a reload does not repeat the action.
  const { url } = document.querySelector("main").dataset;
  if (url) history.replaceState(null, "", url);
  setTimeout(poll, INTERVAL_MS);
  setInterval(markStale, 1000);
}

// A second click would send an announcement twice.
addEventListener("submit", ({ target, submitter }) => {
  if (target.method === "post" && submitter) submitter.disabled = true;
});
addEventListener("pageshow", () => {
  for (const button of document.querySelectorAll("button")) button.disabled = false;
});
