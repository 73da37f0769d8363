// Draws the simulated RSS of etcd: its size now, its parts, and the graph that led there.
"use strict";

/** Draw the RSS of the state's member, or a `projection`. If `isLarge`, the graph goes into `large`. */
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

  function drawLarge(container, { title, history, outcome = "" }, options) {
    patchChildren(container, [
      element("header", {}, element("h3", {}, title), element("span", { role: "status" }, outcome)),
      rssGraph(history, { ...options, isLarge: true }),
      div("keys", ...PARTS.filter((part) => part === "idle" || isVisible(part, history)).map((part) => entry(part))),
    ]);
  }

  return (container, large, state, { projection, isLarge, focus }) => {
    const { rss, history } = projection ?? state;
    large.hidden = !isLarge;
    large.classList.toggle("focus", Boolean(projection) || (isLarge && focus === "rss"));
    large.classList.toggle("heap", focus === "heap");
    container.classList.toggle("focus", !isLarge && focus === "rss");
    if (projection) {
      const { highest, limit_bytes: limit, is_killed: isKilled } = projection;
      drawLarge(large, projection, { highest, limit, isKilled });
    } else if (isLarge) drawLarge(large, { title: "Simulated RSS of etcd", history }, { shown: state.row });
    const title = element("h3", {}, "etcd’s RSS");
    const graph = isLarge ? div("") : rssGraph(history, { shown: state.row });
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
