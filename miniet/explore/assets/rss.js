// Draws the simulated RSS of etcd: its size now, its parts, and the graph that led there.
"use strict";

/** Draw the RSS of the state's member, or the projection of the lesson's `step`. */
const drawRss = (() => {
  const LISTED_BYTES_MIN = 200 * 1024;
  /** A part is visible in the graph from this share of its height on. */
  const VISIBLE_SHARE = 0.02;

  const span = (className, ...children) => element("span", { className }, ...children);
  const div = (className, ...children) => element("div", { className }, ...children);
  /** From the top down, as in the graph. */
  const PARTS = Object.keys(RSS_PARTS).reverse();

  function isVisible(part, rows) {
    const least = VISIBLE_SHARE * highestOf(rows);
    return rows.some((row) => row.points.some(({ parts }) => parts[part] > least));
  }

  function entry(part, ...figures) {
    const [label, title] = RSS_PARTS[part];
    const fill = span("fill");
    fill.dataset.part = part;
    return element("div", { className: "part", title }, fill, span("", label), ...figures);
  }

  function legend(title, isLive, sizes, rows) {
    const parts = PARTS.filter((part) => Boolean(RSS_PARTS[part][2]) === isLive);
    const total = parts.reduce((sum, part) => sum + sizes[part], 0);
    const listed = parts.filter((part) => !isLive || sizes[part] >= LISTED_BYTES_MIN || isVisible(part, rows));
    const entries = listed.map((part) => entry(part, span("hint", RSS_PARTS[part][1]), span("", rssSize(sizes[part]))));
    return div("", div("part group", span("", title), span("", rssSize(total))), ...entries);
  }

  /** All projections of a lesson have one scale, so that they can be compared. */
  function drawProjection(container, { title, history }, steps) {
    const highest = highestOf(steps.flatMap((step) => step.projection?.history ?? []));
    patchChildren(container, [
      element("h3", {}, ...title.split(/(--\S+)/).map((text, index) => (index % 2 ? span("", text) : text))),
      rssGraph(history, { highest }),
      div("keys", ...PARTS.filter((part) => part === "idle" || isVisible(part, history)).map((part) => entry(part))),
    ]);
  }

  return (container, large, state, steps) => {
    const { projection, focus } = steps[state.position - 1] ?? {};
    const { rss, history } = projection ?? state;
    large.hidden = !projection;
    large.classList.toggle("focus", Boolean(projection));
    large.classList.toggle("heap", focus === "heap");
    container.classList.toggle("focus", focus === "rss");
    if (projection) drawProjection(large, projection, steps);
    const title = element("h3", {}, "etcd’s RSS");
    const graph = projection ? div("") : rssGraph(history, { shown: state.row });
    if (!rss) return patchChildren(container, [element("header", {}, title, span("group", "not serving")), graph]);
    const change = projection ? 0 : rss.likely - (state.previous?.rss_bytes ?? rss.likely);
    const delta =
      Math.abs(change) < 2 ** 20 ? "" : span("delta", `${change > 0 ? "+" : "−"}${rssSize(Math.abs(change))}`);
    const scope = projection ? "at the end of the graph" : "simulated; this action is shaded";
    patchChildren(container, [
      element("header", {}, title, delta, element("strong", {}, `≈ ${rssSize(rss.likely)}`)),
      div("scope", span("", scope), span("limits", `${rssSize(rss.low)} to ${rssSize(rss.high)}`)),
      graph,
      div("parts", legend("Live heap", true, rss.parts, history), legend("The rest", false, rss.parts, history)),
    ]);
  };
})();
