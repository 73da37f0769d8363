// Draws etcd's RSS over a list of actions: stacked by part, with Go's goal and collections.
"use strict";

/** The parts of RSS from the bottom up: label, explanation, and whether it is live heap. */
const RSS_PARTS = {
  idle: ["program", "etcd’s code and Go’s runtime"],
  fixed: ["empty server", "what etcd holds without data", true],
  raft_log: ["raft log", "recent entries, with their values", true],
  index: ["keyIndex", "keys and revision numbers", true],
  leases: ["leases", "leases and their keys", true],
  watchers: ["watchers", "events that are not yet read", true],
  buffers: ["write buffers", "the backend’s copy of recent puts", true],
  server: ["requests", "in progress, or not yet read", true],
  garbage: ["garbage", "unused, but not yet collected"],
  freed: ["freed heap", "collected, but kept by Go"],
  backend: ["mapped backend", "pages of its file in memory"],
};

/** The simulation is no more exact than this. */
function rssSize(bytes) {
  const mib = bytes / 2 ** 20;
  return mib >= 1024 ? `${(mib / 1024).toFixed(1)} GiB` : `${mib.toFixed(mib >= 0.05 && mib < 9.95 ? 1 : 0)} MiB`;
}

const rssOf = (point) => Object.values(point.parts).reduce((sum, bytes) => sum + bytes);
const highestOf = (rows) =>
  Math.max(1, ...rows.flatMap((row) => row.points.map((point) => Math.max(rssOf(point), point.goal))));

/**
 * Return the graph of `rows`, each with a `text` and the `points` of one action.
 *
 * Options:
 *   highest   the bytes that the axis must reach
 *   shown     the number of the row to mark; without it, nothing is selectable, and the peak is labelled
 *   isLarge   whether to label the rows and the layers
 *   limit     the bytes of a memory limit
 *   isKilled  whether the points end because of that limit
 */
const rssGraph = (() => {
  const UNITS_MIN = 8;
  const GRID_LINES_MAX = 4;
  /** An action's result stays level for the rest of its column, so that it can be seen. */
  const LEVEL_UNITS = 0.45;
  const LABELLED_PERCENT_MIN = 4;

  function shape(tag, attributes, ...children) {
    const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
    for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
    node.append(...children);
    return node;
  }

  function placed(node, percentages) {
    for (const [side, share] of Object.entries(percentages)) node.style[side] = `${share.toFixed(2)}%`;
    return node;
  }

  /** Give each row its `left` and `width` in percent. A busy action gets more room. */
  function layOut(rows, isFull, isKilled) {
    const units = rows.map((row) => row.share ?? Math.min(4, 1 + row.points.length / 8));
    const total = Math.max(
      isFull ? 0 : UNITS_MIN,
      units.reduce((sum, each) => sum + each, 0),
    );
    let right = 0;
    return rows.map((row, index) => {
      const [left, width] = [right, (100 * units[index]) / total];
      right += width;
      const points = row.points.map((point) => ({
        ...point,
        x: left + point.x * width * (1 - LEVEL_UNITS / units[index]),
      }));
      const isEnd = isKilled && !rows[index + 1]?.points.length;
      const level = isEnd ? [] : points.slice(-1).map((last) => ({ ...last, x: right, is_collection: false }));
      return { ...row, left, width, points: points.concat(level) };
    });
  }

  /** Join the rows' points; a member that is down leaves a gap. */
  function runsOf(columns) {
    const runs = [[]];
    for (const { points } of columns) points.length ? runs.at(-1).push(...points) : runs.push([]);
    return runs.filter((run) => run.length);
  }

  function stack(run, height) {
    const line = (heights) => run.map(({ x }, index) => `${x.toFixed(2)},${(100 - height(heights[index])).toFixed(2)}`);
    let below = run.map(() => 0);
    const areas = Object.keys(RSS_PARTS).map((part) => {
      const above = below.map((bytes, index) => bytes + run[index].parts[part]);
      const points = [...line(above), ...line(below).reverse()].join(" ");
      below = above;
      return shape("polygon", { "data-part": part, points });
    });
    const outline = (name, heights) => shape("polyline", { class: name, points: line(heights).join(" ") });
    return [
      ...areas,
      outline("total", below),
      outline(
        "goal",
        run.map(({ goal }) => goal),
      ),
    ];
  }

  const axisSize = (bytes) => (bytes < 2 ** 30 ? `${bytes / 2 ** 20} MiB` : `${bytes / 2 ** 30} GiB`);

  function grid(highest, height) {
    const step = 2 ** Math.ceil(Math.log2(highest / (GRID_LINES_MAX + 1)));
    return Array.from({ length: Math.floor(highest / step) + 1 }, (_, index) => {
      const label = index ? axisSize(index * step) : "0";
      return placed(element("div", { className: "grid" }, element("span", {}, label)), {
        bottom: height(index * step),
      });
    });
  }

  /** Name each layer that is thick enough at a point. */
  function layerLabels({ x, parts }, height) {
    let top = 0;
    return Object.entries(RSS_PARTS).flatMap(([part, [label]]) => {
      top += parts[part];
      const middle = { left: x, bottom: height(top - parts[part] / 2) };
      const node = element("span", { className: "layer" }, label);
      node.dataset.part = part;
      return height(parts[part]) >= LABELLED_PERCENT_MIN ? [placed(node, middle)] : [];
    });
  }

  /** A dot on a point, with its text on the side that has room. */
  function marker(point, className, text, height) {
    const label = element("span", { className: point.x > 50 ? "before" : "" }, text);
    return placed(element("div", { className: `marker ${className}` }, label), {
      left: point.x,
      bottom: height(rssOf(point)),
    });
  }

  /** The limit, and the peak or the kill. */
  function annotations(points, { limit, isKilled }, height) {
    const peak = points.reduce((most, point) => (rssOf(point) > rssOf(most) ? point : most));
    const line = element("div", { className: "ceiling" }, element("span", {}, `limit ${axisSize(limit ?? 0)}`));
    return [
      ...(limit ? [placed(line, { bottom: height(limit) })] : []),
      isKilled
        ? marker(points.at(-1), "kill", "OOM-killed", height)
        : marker(peak, "peak", `peak ${rssSize(rssOf(peak))}`, height),
    ];
  }

  function column({ row, text, left, width, points }, shown, isLarge) {
    const box = { left, width };
    const label = isLarge ? element("span", {}, text) : "";
    if (shown === undefined) return placed(element("div", { className: "column" }, label), box);
    const title = `${text}: ${points.length ? rssSize(rssOf(points.at(-1))) : "not serving"}`;
    const value = JSON.stringify({ action: "show", row: `${row}` });
    const className = row === shown ? "column shown" : "column";
    // The history's table has the same buttons for the keyboard.
    const properties = { type: "button", name: "action", value, title, className, tabIndex: -1 };
    return placed(element("button", properties, label), box);
  }

  return (rows, { highest = highestOf(rows), shown, isLarge, ...limit }) => {
    const height = (bytes) => ((shown === undefined ? 88 : 94) * bytes) / highest;
    const columns = layOut(rows, isLarge, limit.isKilled);
    const runs = runsOf(columns);
    // Layers are named where they are level, or beside the kill.
    const lastLevel = columns.findLast(({ text }) => text !== "restart");
    const level = shown === undefined ? lastLevel.points[0] : columns.find(({ row }) => row === shown)?.points.at(-1);
    const labelled = limit.isKilled ? runs.flat().at(-1) : level;
    const marks = runs.flat().filter((point) => point.is_collection);
    const plot = element(
      "div",
      { className: "plot" },
      ...grid(highest, height),
      shape(
        "svg",
        { viewBox: "0 0 100 100", preserveAspectRatio: "none" },
        ...runs.flatMap((run) => stack(run, height)),
      ),
      ...marks.map(({ x }) => placed(element("i", { className: "collection" }), { left: x })),
      ...columns.map((each) => column(each, shown, isLarge)),
      ...(isLarge && labelled ? layerLabels(labelled, height) : []),
      ...(shown === undefined ? annotations(runs.flat(), limit, height) : []),
    );
    const key = (className, label) => element("span", {}, element("i", { className }), label);
    const keys = element(
      "div",
      { className: "keys" },
      key("total", "RSS"),
      key("goal", "Go’s goal"),
      key("collection", "garbage collection"),
    );
    return element("div", { className: "graph" }, plot, keys);
  };
})();
