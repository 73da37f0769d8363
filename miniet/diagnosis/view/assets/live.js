// Keeps the page of `miniet view` up to date, and shows when it is not.
"use strict";

const PAUSED = "Updates are paused; showing the last reading.";

const live = { isPaused: false, isConnected: true, receivedAt: Date.now(), request: 0 };

function ageText(seconds) {
  if (seconds < 120) return `${Math.floor(seconds)} s`;
  return seconds < 7200 ? `${Math.floor(seconds / 60)} min` : `${(seconds / 3600).toFixed(1)} h`;
}

/** Show the banner and the ages, which keep counting while no update arrives. */
function showAges() {
  const waited = (Date.now() - live.receivedAt) / 1000;
  const interruption = live.isPaused ? PAUSED : live.isConnected ? "" : DISCONNECTED;
  const items = report.ages.map(({ name, seconds, isStale, reason }) => {
    const age = seconds === null ? "not read yet" : `read ${ageText(seconds + waited)} ago`;
    const isOld = isStale || Boolean(interruption);
    return element(
      "li",
      { className: isOld ? "warning" : "" },
      element("strong", {}, name),
      ` ${age}`,
      isOld && seconds !== null ? ", stale" : "",
      reason && `: ${reason}`,
    );
  });
  patch(byId("ages"), element("ul", {}, ...items));
  patch(byId("problem"), element("p", {}, ...[interruption || report.problem].filter(Boolean)));
  document.body.classList.toggle("interrupted", Boolean(interruption));
  document.body.classList.toggle("stale-member", report.ages[selection.track].isStale);
  document.title = (interruption ? "Stale: " : "") + document.querySelector("h1").textContent;
}

/** Show an update, and keep the selected member even if its position has changed. */
function showUpdate({ regions, tracks, ages, problem }) {
  const index = ages.findIndex(({ key }) => key === report.ages[selection.track].key);
  Object.assign(report, { tracks, ages, problem });
  live.receivedAt = Date.now();
  for (const [id, html] of Object.entries(regions)) showHtml(byId(id), html);
  if (index < 0) {
    selection.point = null;
    selectTrack(0);
  } else {
    selection.track = index;
    showReport();
  }
}

async function refresh() {
  const [request, query] = [++live.request, scenarioQuery()];
  const update = await ask(`update?${query}`);
  if (request !== live.request || live.isPaused) return;
  live.isConnected = Boolean(update);
  if (update) showUpdate(update);
  if (update && query === scenarioQuery()) showPrediction(update.whatIf);
  showAges();
}

async function follow() {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, 1000 * report.refreshSeconds));
    if (!live.isPaused) await refresh().catch(reportError);
  }
}

function setPaused(isPaused) {
  live.isPaused = isPaused;
  byId("pause").textContent = isPaused ? "Resume updates" : "Pause updates";
  if (isPaused) showAges();
  else refresh();
}

if (report.refreshSeconds) {
  byId("pause").hidden = false;
  byId("pause").onclick = () => setPaused(!live.isPaused);
  // The form must not show a later reading than the report around it.
  document.addEventListener("newreading", () => {
    if (live.isPaused && !changes.size) byId("what-if").hidden = true;
    else setPaused(false);
  });
  document.addEventListener("trackchange", showAges);
  // Browsers slow down the timers of a hidden tab.
  document.addEventListener("visibilitychange", () => live.isPaused || refresh());
  new ResizeObserver(([{ target }]) =>
    document.body.style.setProperty("--banner", `${target.offsetHeight}px`),
  ).observe(byId("problem"));
  showAges();
  setInterval(showAges, 1000);
  follow();
}
