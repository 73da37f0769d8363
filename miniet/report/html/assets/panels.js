// Extends the chart of `timeline.js` for a track with lines: the heap above the backend, with labelled marks.
"use strict";

const MARK_ROWS = 5;
const MARK_ROW_PIXELS = 19;
const MARK_FONT_PIXELS = 13;
const LABEL_LENGTH_MAX = 32;
// More repeats than this get only ticks, because their lines would hide the curves.
const MARK_LINES_MAX = 6;
// Only the marks with the largest effects may lie on the lines of others.
const CROSSING_MARKS_MAX = 10;
const AXIS_PIXELS = 88;
// The margin after the end continues each curve for a short way, and then lists the final sizes.
const END_MARGINS = { wide: { curve: 64, width: 330 }, narrow: { curve: 14, width: 104 } };
const WIDE_PIXELS_MIN = 720;
const END_LABELS_MAX = 5;
const CHART_PIXELS = 520;

const textRuler = document.createElement("canvas").getContext("2d");
// Plotly interprets tags, entities and `%{name}`.
const asPlotText = (text) => text.replaceAll("&", "&amp;").replaceAll("<", "&lt;").replaceAll("%", "&#37;");
const endMargin = () => END_MARGINS[byId("chart").clientWidth < WIDE_PIXELS_MIN ? "narrow" : "wide"];

/** Drop a step's last words until it fits: above the next step, it would seem to name that one. */
function stepLabel(label, pixels) {
  const words = label.split(" ");
  while (words.length > 2 && textRuler.measureText(words.join(" ")).width + 32 > pixels) words.pop();
  return words.join(" ") === label ? label : `${words.join(" ")}…`;
}

/**
 * Give the marks between two times a row each; leave out those that do not fit.
 * Those that changed the selected part come first, and then those with the largest effect.
 */
function placeMarks({ marks, points, lesson }, [start, end]) {
  const chart = byId("chart");
  const width = chart.clientWidth - AXIS_PIXELS - endMargin().width;
  const pixelOf = (time) => (width * (time - start)) / (end - start);
  textRuler.font = `${MARK_FONT_PIXELS}px ${getComputedStyle(chart).fontFamily}`;
  const placed = [];
  const changesSelected = ({ rows }) => selection.part?.label in rows;
  for (const mark of [...marks].sort((a, b) => changesSelected(b) - changesSelected(a))) {
    const times = mark.points.map((place) => points[place].time).filter((time) => start <= time && time <= end);
    if (!times.length) continue;
    let text = mark.label.length > LABEL_LENGTH_MAX ? `${mark.label.slice(0, LABEL_LENGTH_MAX - 1)}…` : mark.label;
    if (lesson) {
      const next = marks[marks.indexOf(mark) + 1];
      text = next ? stepLabel(mark.label, pixelOf(points[next.points[0]].time) - pixelOf(times[0])) : mark.label;
    }
    const length = textRuler.measureText(text).width + 6;
    const [first, last] = [pixelOf(times[0]), pixelOf(times.at(-1))];
    // A mark of the user names the stage before it, and one of the server names what follows.
    const sides = (mark.isOwn ? [first - length, first] : [first, first - length]).filter(
      (left) => left >= -AXIS_PIXELS && left + length <= width + endMargin().width,
    );
    const options = [...Array(MARK_ROWS).keys()].flatMap((row) =>
      sides.map((left) => ({ row, left, first, textEnd: left + length, right: Math.max(left + length, last) })),
    );
    const overlap = (a, b) => a.row === b.row && a.left < b.right + 12 && b.left < a.right + 12;
    const crosses = (a, b) => a.row > b.row && b.left + 2 < a.first && a.first < b.textEnd - 2;
    const free = options.filter((option) => !placed.some((other) => overlap(option, other)));
    const clear = free.find((option) => !placed.some((other) => crosses(option, other) || crosses(other, option)));
    const chosen = clear ?? (placed.length < CROSSING_MARKS_MAX && free[0]);
    if (chosen) placed.push({ ...chosen, text, times, colour: themed(mark.isOwn ? "accent" : "ink") });
  }
  return placed;
}

/** Return a mark's lines. A horizontal line joins its repeats to the label. */
function markShapes({ row, times, colour: color }) {
  const level = row * MARK_ROW_PIXELS + 4;
  const above = { type: "line", yref: "paper", ysizemode: "pixel", yanchor: 1, line: { color, width: 1 } };
  const dotted = { color, width: 1, dash: "2px,3px" };
  const lines = (times.length > MARK_LINES_MAX ? [] : times).flatMap((x) => [
    { type: "line", yref: "paper", x0: x, x1: x, y0: 0, y1: 1, line: dotted },
    { ...above, x0: x, x1: x, y0: 0, y1: level, line: dotted },
  ]);
  const ticks = times.map((x, n) => ({ ...above, x0: x, x1: x, y0: level - 4, y1: level + (n ? 0 : 14) }));
  return [...lines, ...ticks, { ...above, x0: times[0], x1: times.at(-1), y0: level, y1: level }];
}

/** Return a curve's final size, and the mark that freed most of it, if that was enough to see. */
function endLabel({ marks }, { name, line, fillcolor, meta: sizes }) {
  const swatch = `<span style="color:${line?.color ?? fillcolor}">■</span>`;
  if (endMargin() === END_MARGINS.narrow) return `${swatch} ${size(sizes.at(-1))}`;
  const label = `${swatch} ${name} <b>${size(sizes.at(-1))}</b>`;
  const [mark] = marks
    .filter(({ rows }) => -rows[name] > VISIBLE_SHARE * Math.max(...sizes))
    .sort((a, b) => a.rows[name] - b.rows[name]);
  if (!mark) return label;
  const cause = mark.label.replace(/^(\d+)\. .*/, "step $1"); // a lesson's steps are too long for the margin
  const effect = `${asPlotText(cause)} freed ${size(-mark.rows[name])}`;
  return `${label}<br><span style="font-size:11px;color:${themed("quiet")}">\u2003 ${effect}</span>`;
}

/** Return the margin after the end. Without it, what happens last would have no width. */
function endLayout(track, traces) {
  const { curve, width } = endMargin();
  const after = { type: "rect", xref: "paper", xsizemode: "pixel", xanchor: 1, x0: 4, x1: curve, line: { width: 0 } };
  const shapes = [{ ...after, x1: width, yref: "paper", y0: 0, y1: 1, fillcolor: themed("line"), opacity: 0.35 }];
  const stack = traces.filter(({ stackgroup }) => stackgroup);
  const lines = traces.filter(({ yaxis }) => yaxis === "y3");
  let y0 = 0;
  for (const { y, fillcolor } of stack) {
    shapes.push({ ...after, y0, y1: y0 + y.at(-1), fillcolor });
    y0 += y.at(-1);
  }
  for (const { y, line, fillcolor } of lines) {
    const form = fillcolor ? { y0: 0, fillcolor } : { type: "line", y0: y.at(-1), line };
    shapes.push({ ...after, yref: "y3", y1: y.at(-1), ...form });
  }
  const largest = stack.filter(({ showlegend }) => showlegend).sort((a, b) => b.y.at(-1) - a.y.at(-1));
  const list = (curves) => curves.map((each) => endLabel(track, each)).join("<br>");
  const note = { xref: "paper", x: 1, xanchor: "left", xshift: curve + 4, yref: "paper", align: "left" };
  const { share, strips } = keyPanel(track);
  const backendBottom = share + 0.01;
  const annotations = [
    { text: `<b>At the end</b><br>${list(largest.slice(0, END_LABELS_MAX))}`, y: 0.99, yanchor: "top" },
    { text: list(lines.reverse()), y: stack.length ? backendBottom : 0.93, yanchor: stack.length ? "bottom" : "top" },
    ...strips.flatMap(keyLabels),
  ].map((each) => ({ ...note, ...each, showarrow: false, font: { color: themed("ink") } }));
  return { shapes, annotations };
}

/** Return the part of the layout that depends on the zoom and the width. */
function markLayout(track, traces, range) {
  const placed = placeMarks(track, range);
  const rows = 1 + Math.max(-1, ...placed.map(({ row }) => row));
  const end = endLayout(track, traces);
  const labels = placed.map(({ text, times, row, left, first, colour }) => ({
    text: asPlotText(text),
    x: times[0],
    xanchor: left < first ? "right" : "left",
    xshift: left < first ? -2 : 2,
    y: 1,
    yref: "paper",
    yanchor: "bottom",
    yshift: row * MARK_ROW_PIXELS + 5,
    showarrow: false,
    borderpad: 0,
    borderwidth: 0,
    bgcolor: themed("card"),
    font: { size: MARK_FONT_PIXELS, color: colour },
  }));
  return {
    margin: { l: AXIS_PIXELS, r: endMargin().width, t: rows * MARK_ROW_PIXELS + 10, b: 0 },
    shapes: [cursor(track, selectedPoint()), ...placed.flatMap(markShapes), ...end.shapes],
    annotations: [...labels, ...end.annotations],
  };
}

/** Return the backend's sizes, for a panel below the stack. */
function lineTraces(track, unit) {
  return [...track.lines].reverse().map(({ name, sizes, style: [colour, dash] }) => ({
    x: track.points.map(({ time }) => time),
    y: sizes.map((bytes) => bytes / unit),
    text: sizes.map(size),
    meta: sizes,
    name,
    yaxis: "y3",
    mode: "lines",
    line: dash === "area" ? { color: colour, width: 0 } : { color: colour, width: 2.5, dash },
    ...(dash === "area" && { fill: "tozeroy", fillcolor: `${colour}55` }),
    hovertemplate: `${name}: %{text}<extra></extra>`,
  }));
}

/** Return the track with only the selected part, which then fills the chart. */
function narrowed(track) {
  const { part } = selection;
  const only = (point) => ({ ...point, parts: { [part.id]: point.parts[part.id] }, total: bytesOf(point, part) });
  return part ? { ...track, points: track.points.map(only) } : track;
}

/** Add the backend's panel, the legend and the marks. */
function addPanels(track, traces, layout) {
  const [unit, ticksuffix] = unitOf(Math.max(...track.lines.flatMap(({ sizes }) => sizes)), true);
  const visible = visibleParts(track.points, peakOf(track.points).total).map(({ label }) => label);
  for (const trace of traces) trace.showlegend = visible.includes(trace.name);
  const hasHeap = selection.part !== null || !track.lines.some(({ name }) => name === track.focus);
  if (!hasHeap) traces.length = 0;
  traces.push(...lineTraces(track, unit));
  const { yaxis, xaxis } = layout;
  const shown = byId("chart").layout;
  if (shown?.uirevision === layout.uirevision) xaxis.range = shown.xaxis.range;
  Object.assign(layout, markLayout(track, traces, xaxis.range), {
    height: CHART_PIXELS,
    font: { ...layout.font, size: 12 },
    xaxis: { ...xaxis, anchor: "y3" },
    yaxis: {
      ...yaxis,
      visible: hasHeap,
      domain: [0.42, 1],
      title: { text: selection.part?.label ?? "Python heap", standoff: 8 },
    },
    yaxis3: {
      ...yaxis,
      domain: [0, hasHeap ? 0.35 : 1],
      nticks: 4,
      ticksuffix,
      title: { text: "Backend", standoff: 8 },
    },
    showlegend: true,
    legend: { orientation: "h", y: -0.1, traceorder: "normal", itemclick: false, itemdoubleclick: false },
  });
  if (track.keyLines.length) addKeyPanel(track, traces, layout);
  byId("chart").style.height = `${layout.height}px`;
}

/** Place the marks again after a zoom or a resize. */
function followZoom(chart, track) {
  chart.removeAllListeners("plotly_relayout");
  chart.on("plotly_relayout", (change) => {
    if (change.shapes) return;
    const whole = change["xaxis.autorange"] && [0, track.points.at(-1).time];
    const range = whole || chart.layout.xaxis.range;
    Plotly.relayout(chart, { ...markLayout(track, chart.data, range), "xaxis.range": range });
  });
}

/** Let a row of the ledger select its part. */
function makeSelectable(row, part) {
  const name = row.firstChild;
  name.append(element("button", { id: `part-${part.id}`, ariaPressed: part === selection.part }, ...name.childNodes));
  row.onclick = () => {
    selection.part = part === selection.part ? null : part;
    showReport();
    byId(`part-${part.id}`).focus({ preventScroll: true });
    byId("chart").scrollIntoView({ block: "nearest" });
  };
}
