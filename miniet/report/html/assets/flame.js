// Draws the selected flame graph as a Plotly icicle chart that grows upward.
"use strict";

function showFlame(selected) {
  const choices = report.flames.map(({ title }, index) => ({
    label: title,
    isPressed: index === selected,
    choose: () => showFlame(index),
  }));
  showChoices(byId("flame-choices"), choices);
  byId("flames").hidden = false;
  if (!window.Plotly) return;
  const chart = byId("flame");
  const column = (name) => report.flames[selected].bars.map((bar) => bar[name]);
  const trace = {
    type: "icicle",
    ids: column("id"),
    parents: column("parent"),
    values: column("bytes"),
    labels: column("label"),
    hovertext: column("tip"),
    branchvalues: "total",
    textinfo: "label",
    hoverinfo: "text",
    hoverlabel: { align: "left" },
    tiling: { orientation: "v", flip: "y" },
    pathbar: { visible: false },
    leaf: { opacity: 1 },
    marker: { colors: column("colour"), line: { color: themed("card"), width: 1.5 } },
  };
  const layout = {
    height: 360,
    margin: { l: 0, r: 0, t: 0, b: 0 },
    paper_bgcolor: themed("card"),
    font: { family: getComputedStyle(chart).fontFamily, size: 12 },
  };
  Plotly.newPlot(chart, [trace], layout, { displayModeBar: false, responsive: true });
  matchMedia("(prefers-color-scheme: dark)").onchange = () => showFlame(selected);
}

document.addEventListener("DOMContentLoaded", () => showFlame(0)); // Plotly has loaded by then
