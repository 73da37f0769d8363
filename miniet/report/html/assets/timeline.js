// Draws a track as a stacked area chart with Plotly.
"use strict";

// A limit further above the peak would flatten the chart; the bar still shows it.
const LIMIT_RATIO_MAX = 3;
// The width that a time label needs, including the space to the next.
const TICK_PIXELS = 100;

const themed = (name) => getComputedStyle(document.body).getPropertyValue(`--${name}`);
const xOf = (track, seconds) => (track.isRelative ? seconds : utc(seconds));

/** Return the layout that all charts with axes share. */
const baseLayout = (container) => ({
  paper_bgcolor: themed("card"),
  plot_bgcolor: themed("card"),
  font: { family: getComputedStyle(container).fontFamily, size: 11, color: themed("quiet") },
  showlegend: false,
  dragmode: matchMedia("(pointer: coarse)").matches ? false : "zoom",
});

/** Return the points, with the stack dropping to zero across each gap. */
function withGaps({ points, events }) {
  const middles = events.filter(({ kind }) => kind === "gap").map(({ time, end }) => (time + end) / 2);
  return points.flatMap((point, index) => {
    const next = points[index + 1];
    if (!next || !middles.some((time) => point.time < time && time < next.time)) return [point];
    return [point, { time: point.time + 0.002, parts: {} }, { time: next.time - 0.002, parts: {} }];
  });
}

function areaTraces(track, unit) {
  const points = withGaps(track);
  const x = points.map(({ time }) => xOf(track, time));
  const present = report.parts.filter((part) => points.some((point) => bytesOf(drawn(point), part)));
  return present.map((part) => {
    let fillpattern = {};
    if (part.id === "unexplained") {
      fillpattern = { shape: ".", size: 4, solidity: 0.15, bgcolor: themed("card"), fgcolor: themed("quiet") };
    } else if (points.some((point) => ["sampled", "estimated"].includes(methodOf(point, part)))) {
      fillpattern = {
        shape: "/",
        size: 6,
        solidity: 0.25,
        bgcolor: part.colour,
        fgcolor: themed("card"),
        fgopacity: 0.4,
      };
    }
    const sizes = points.map((point) => bytesOf(drawn(point), part));
    return {
      x,
      y: sizes.map((bytes) => bytes / unit),
      meta: sizes,
      name: part.label,
      stackgroup: "memory",
      mode: "none",
      fillcolor: part.colour,
      fillpattern,
      hoverinfo: "skip",
    };
  });
}

/** Return an invisible line along the top of the stack, for hovering and clicking. */
function totalTrace(track, unit) {
  return {
    x: track.points.map(({ time }) => xOf(track, time)),
    y: track.points.map((point) => drawn(point).total / unit),
    text: track.points.map((point) => size(drawn(point).total)),
    mode: "lines",
    line: { width: 0 },
    hovertemplate: "%{text}<extra></extra>",
  };
}

function limitTrace(track, unit, peak) {
  return {
    x: track.points.map(({ time }) => xOf(track, time)),
    y: track.points.map(({ limit }) => (limit && limit <= LIMIT_RATIO_MAX * peak ? limit / unit : null)),
    mode: "lines",
    line: { color: themed("critical"), width: 1.5, dash: "4px,4px", shape: "hv" },
    hoverinfo: "skip",
  };
}

/** Return the unit and the suffix of an axis that reaches `bytes`. */
function unitOf(bytes, hasPanels) {
  if (hasPanels && bytes < 2 ** 21) return [2 ** 10, " KiB"];
  return bytes >= 2 ** 32 ? [2 ** 30, " GiB"] : [2 ** 20, " MiB"];
}

/** Return the marks above the chart, in three rows so that related events stay apart. */
function markTrace(track) {
  const stages = track.points.filter(({ stage }) => stage);
  const crowded = track.points.at(-1).time / 25;
  const rowOf = (index) =>
    index && stages[index].time - stages[index - 1].time < crowded ? (rowOf(index - 1) + 1) % 3 : 0;
  const marks = [
    ...track.events.map(({ kind, time }) => ({ time, ...report.symbols[kind] })),
    ...stages.map(({ time }, index) => ({ time, glyph: `${index + 1}`, row: rowOf(index) })),
  ];
  return {
    x: marks.map(({ time }) => xOf(track, time)),
    y: marks.map(({ row }) => row),
    text: marks.map(({ glyph }) => glyph),
    textfont: { size: 12, color: marks.map(({ label, row }) => themed(label && row === 2 ? "critical" : "quiet")) },
    yaxis: "y2",
    mode: "text",
    cliponaxis: false,
    hoverinfo: "skip",
  };
}

function cursor(track, point) {
  const x = xOf(track, point.time);
  const yref = track.lines.length ? "paper" : "y domain";
  return { type: "line", x0: x, x1: x, y0: 0, y1: 1, yref, line: { color: themed("ink"), width: 1.5 } };
}

function moveCursor(track, point) {
  const { layout } = byId("chart");
  if (layout) Plotly.relayout("chart", { shapes: [cursor(track, point), ...layout.shapes.slice(1)] });
}

/** Draw the chart; a click calls `select` with the nearest point. */
function showTimeline(track, point, select) {
  if (!window.Plotly) return;
  const chart = byId("chart");
  const shown = narrowed(track);
  const peak = drawn(peakOf(shown.points)).total;
  const hasPanels = track.lines.length > 0;
  const [unit, ticksuffix] = unitOf(peak, hasPanels);
  const marks = markTrace(track);
  const range = [track.points[0], track.points.at(-1)].map(({ time }) => xOf(track, time));
  const nticks = Math.min(6, Math.max(2, Math.floor(chart.clientWidth / TICK_PIXELS)));
  const layout = {
    ...baseLayout(chart),
    height: 272,
    margin: { l: 0, r: 8, t: 4, b: 0 },
    hovermode: "x",
    hoverdistance: -1,
    hoverlabel: { bgcolor: themed("ink"), font: { color: themed("card") } },
    uirevision: track.name,
    xaxis: {
      range,
      automargin: true,
      showgrid: false,
      zeroline: false,
      nticks,
      tickangle: 0,
      ticks: "outside",
      tickcolor: themed("line"),
      ticksuffix: track.isRelative ? " s" : "",
    },
    yaxis: {
      ticksuffix,
      domain: [0, marks.x.length ? 0.85 : 1],
      automargin: true,
      fixedrange: true,
      rangemode: "tozero",
      zeroline: false,
      nticks: 6,
      ticklabelstandoff: 6,
      gridcolor: themed("line"),
    },
    yaxis2: { domain: [0.85, 1], range: [-0.5, 2.5], fixedrange: true, visible: false },
    shapes: [cursor(track, point)],
  };
  const traces = [...areaTraces(shown, unit), totalTrace(shown, unit), limitTrace(track, unit, peak)];
  if (marks.x.length) traces.push(marks);
  if (hasPanels) addPanels(shown, traces, layout);
  Plotly.react(chart, traces, layout, {
    displayModeBar: false,
    responsive: true,
    showTips: false,
    doubleClick: "autosize",
  });
  if (hasPanels) followZoom(chart, track);
  chart.removeAllListeners("plotly_click");
  chart.on("plotly_click", ({ points }) => {
    // A line of keys has its own points.
    const { x, pointIndex, data } = points[0];
    select(data.yaxis === "y4" ? nearest(track.points, x) : track.points[pointIndex]);
  });
  // A double click zooms out. Its clicks, of which one follows, must not pin a past moment.
  chart.removeAllListeners("plotly_doubleclick");
  if (report.refreshSeconds) chart.on("plotly_doubleclick", () => setTimeout(select, 0, track.points.at(-1)));
}
