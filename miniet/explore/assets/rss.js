// Draws the predicted RSS of etcd as one bar, with its range and its parts.
"use strict";

/** Draw the RSS of the state's member, or that of the lesson's `step` if it has one. */
const drawRss = (() => {
  const LIVE = {
    raft_log: ["raft log", "Recent entries, with their values"],
    index: ["keyIndex", "Keys and the numbers of their revisions"],
    buffers: ["write buffers", "The backend’s buffers still point to the values of its last commit"],
    leases: ["leases", "Leases and their keys"],
    watchers: ["watchers", "Events that clients have not read"],
    server: ["responses", "Responses that clients have not read"],
  };
  const OTHER = {
    garbage: ["garbage", "Go collects it when the heap has grown to twice its live size"],
    freed: ["freed heap", "Collected, but not yet returned to the OS"],
    backend: ["mapped backend", "Page cache, which the kernel can reclaim"],
    idle: ["idle process", "The program, Go’s runtime and the buffers of an empty server"],
  };
  const LISTED_BYTES_MIN = 200 * 1024;

  const span = (className, ...children) => element("span", { className }, ...children);
  const div = (className, ...children) => element("div", { className }, ...children);
  const rough = (bytes) => (bytes >= 2 ** 30 ? `${(bytes / 2 ** 30).toFixed(1)} GiB` : size(bytes).replace(/(?<=\d\d)\.\d/, ""));

  function fill(part, width) {
    const node = span("fill");
    node.dataset.part = part;
    if (width) node.style.width = width;
    return node;
  }

  function legend(title, parts, sizes, isListed) {
    const total = Object.keys(parts).reduce((sum, part) => sum + sizes[part], 0);
    const rows = Object.entries(parts)
      .filter(([part]) => isListed(part))
      .map(([part, [label, help]]) => element("div", { className: "part", title: help }, fill(part), span("", label), span("", rough(sizes[part]))));
    return div("", div("part group", span("", title), span("", rough(total))), ...rows);
  }

  return (container, state, step) => {
    const rss = step?.rss ?? state.rss;
    const title = element("h3", {}, "etcd’s RSS");
    container.classList.toggle("focus", step?.focus === "rss");
    if (!rss) return patchChildren(container, [element("header", {}, title, span("group", "not serving"))]);
    const scale = Math.max(rss.high, ...state.history.map(({ sizes }) => sizes.rss_high));
    const share = (bytes) => `${((100 * bytes) / scale).toFixed(2)}%`;
    const change = step?.rss ? 0 : rss.likely - (state.previous?.rss_bytes ?? rss.likely);
    const delta = Math.abs(change) < 2 ** 20 ? "" : span("delta", `${change > 0 ? "+" : "−"}${rough(Math.abs(change))}`);
    const range = div("range");
    Object.assign(range.style, { marginLeft: share(rss.low), width: share(rss.high - rss.low) });
    const scope = step?.rss ? "default flags, 1,000 puts of 1 MiB" : "what top would show after this history";
    patchChildren(container, [
      element("header", {}, title, delta, element("strong", {}, `≈ ${rough(rss.likely)}`)),
      div("scope", span("", scope), span("limits", `${rough(rss.low)} to ${rough(rss.high)}`)),
      div("bar", ...Object.keys({ ...LIVE, ...OTHER }).map((part) => fill(part, share(rss.parts[part])))),
      range,
      div(
        "parts",
        legend("Live heap", LIVE, rss.parts, (part) => rss.parts[part] >= LISTED_BYTES_MIN),
        legend("The rest", OTHER, rss.parts, () => true),
      ),
    ]);
  };
})();
