// Draws the line charts, and the server's structures at the selected stage.
"use strict";

function showLines(container, { unit, axis, marks, series }) {
  const highest = Math.max(...series.flatMap(({ values }) => values));
  const [divisor, suffix] = unit !== "bytes" ? [1, ""] : highest < 2 ** 22 ? [2 ** 10, " KiB"] : [2 ** 20, " MiB"];
  const traces = series.map(({ name, positions, values, colour, is_predicted: isPredicted }) => ({
    x: positions,
    y: values.map((value) => value / divisor),
    text: values.map((value) => (suffix ? size(value) : `${value.toLocaleString("en-US")} ${unit}`)),
    mode: "lines",
    line: { color: colour, width: 2, dash: isPredicted ? "dash" : "solid" },
    hovertemplate: `%{text}<extra>${name}</extra>`,
  }));
  const line = { color: themed("quiet"), width: 1, dash: "dot" };
  const common = { automargin: true, zeroline: false, rangemode: "tozero", tickformat: ",~f", nticks: 7 };
  const layout = {
    ...baseLayout(container),
    height: 300,
    margin: { l: 0, r: 8, t: marks.length ? 22 : 8, b: 0 },
    xaxis: {
      ...common,
      title: { text: axis, standoff: 8 },
      showgrid: false,
      ticks: "outside",
      tickcolor: themed("line"),
    },
    yaxis: { ...common, ticksuffix: suffix, ticklabelstandoff: 6, gridcolor: themed("line") },
    shapes: marks.map(([x]) => ({ type: "line", x0: x, x1: x, yref: "paper", y0: 0, y1: 1, line })),
    annotations: marks.map(([x, text]) => ({
      x,
      text,
      yref: "paper",
      y: 1,
      xanchor: "left",
      yanchor: "bottom",
      showarrow: false,
    })),
  };
  Plotly.react(container, traces, layout, { displayModeBar: false, responsive: true, showTips: false });
}

function showAllLines() {
  document.querySelectorAll(".line-chart").forEach((container, index) => showLines(container, report.lines[index]));
}

/** Draw the last stage that ended at or before the selected moment. */
function showStructures() {
  const stages = selectedTrack()?.points.filter(({ inspection }) => inspection) ?? [];
  byId("structures").hidden = !stages.length;
  if (!stages.length) return;
  const index = Math.max(
    0,
    stages.findLastIndex(({ time }) => time <= selectedPoint().time),
  );
  const choices = stages.map((point) => ({
    label: point.stage,
    isPressed: point === stages[index],
    choose: () => selectPoint(point),
  }));
  showChoices(byId("stages"), choices);
  const inspections = stages.map(({ inspection }) => inspection);
  const sizes = inspections.flatMap((each) => Object.values(each).map((part) => part?.size?.miniet_bytes ?? 0));
  drawWritePath(byId("diagram"), inspections[index], {
    previous: inspections[index - 1],
    scaleBytes: Math.max(1, ...sizes),
  });
}

document.addEventListener("momentchange", showStructures);
document.addEventListener("DOMContentLoaded", showAllLines); // Plotly has loaded by then
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", showAllLines);
showStructures();
