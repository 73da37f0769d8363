// Keeps the page of `miniet view` up to date.
"use strict";

let isPaused = false;

const hasSelectedText = (region) => !getSelection().isCollapsed && getSelection().containsNode(region, true);

/** Replace a region's HTML, which the server has escaped, and keep the focus. */
function replaceRegion(region, html) {
  if (hasSelectedText(region)) return;
  const focusable = () => [...region.querySelectorAll("button, [tabindex]")];
  const before = focusable().map((node) => [node === document.activeElement, node.scrollLeft]);
  region.innerHTML = html;
  focusable()
    .slice(0, before.length)
    .forEach((node, index) => {
      const [hadFocus, scrollLeft] = before[index];
      node.scrollLeft = scrollLeft;
      if (hadFocus) node.focus({ preventScroll: true });
    });
}

async function refresh() {
  const update = await fetch("update")
    .then((response) => response.json())
    .catch(() => ({ problem: DISCONNECTED }));
  if (isPaused) return;
  if (byId("problem").textContent !== update.problem) byId("problem").textContent = update.problem;
  if (!update.tracks) return;
  for (const [id, html] of Object.entries(update.regions)) replaceRegion(byId(id), html);
  document.title = document.querySelector("h1").textContent;
  report.tracks = update.tracks;
  showReport();
  const form = byId("what-if");
  if (!form.contains(document.activeElement) && !hasSelectedText(form)) await predict();
}

async function follow() {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, 1000 * report.refreshSeconds));
    if (!isPaused && !document.hidden) await refresh();
  }
}

if (report.refreshSeconds) {
  byId("pause").hidden = false;
  byId("pause").onclick = ({ target }) => {
    isPaused = !isPaused;
    target.textContent = isPaused ? "Resume updates" : "Pause updates";
  };
  follow();
}
