// Draws a track's keys below its backend: one named line for each row, at its own scale.
"use strict";

// With lines of keys, the heap and the backend shrink to this height, so that the first lines stay on the first screen.
const MEMORY_PIXELS_MIN = 290;
const KEY_PIXELS = { curve: 22, text: 15, gap: 8 };
// The time axis, the legend and one row of marks.
const MARGIN_PIXELS = 100;

/** Break a name into lines that fit above its curve. */
function nameLines(name) {
  const chart = byId("chart");
  const pixels = chart.clientWidth - AXIS_PIXELS - 8;
  textRuler.font = `${MARK_FONT_PIXELS}px ${getComputedStyle(chart).fontFamily}`;
  const lines = [""];
  for (const character of name) {
    if (textRuler.measureText(lines.at(-1) + character).width > pixels) lines.push("");
    lines[lines.length - 1] += character;
  }
  return lines;
}

/** Give each line of keys a strip of the lowest panel, whose axis counts pixels from its top. */
function keyPanel({ keyLines }) {
  let pixels = 0;
  const strips = keyLines.map((line) => {
    const lines = nameLines(line.name);
    pixels += KEY_PIXELS.gap + lines.length * KEY_PIXELS.text + KEY_PIXELS.curve;
    return { ...line, lines, base: pixels };
  });
  const plotPixels = Math.max(CHART_PIXELS - MARGIN_PIXELS, MEMORY_PIXELS_MIN + pixels);
  return { strips, pixels, plotPixels, share: pixels / plotPixels };
}

/** Return a strip's name, above its curve, and its final number, in the margin. */
function keyLabels({ lines, final, base }) {
  const label = { yref: "y4", yanchor: "bottom", borderpad: 0 };
  const [number, remark = ""] = final.split(/(?= \()/);
  return [
    { ...label, text: lines.map(asPlotText).join("<br>"), x: 0, xshift: 0, y: base - KEY_PIXELS.curve },
    { ...label, text: `<b>${number}</b>${endMargin() === END_MARGINS.wide ? remark : ""}`, y: base },
  ];
}

/** Return a strip's baseline, and its curve from its own minimum to its maximum. */
function keyTraces({ points, base }) {
  const counts = points.map(([, count]) => count);
  const [low, high] = [Math.min(...counts), Math.max(...counts)];
  const x = points.map(([time]) => time);
  const common = { yaxis: "y4", mode: "lines", showlegend: false };
  return [
    { ...common, x: [x[0], x.at(-1)], y: [base, base], line: { color: themed("line"), width: 1 }, hoverinfo: "skip" },
    {
      ...common,
      x,
      y: counts.map((count) => base - (KEY_PIXELS.curve * (count - low)) / (high - low || 1)),
      customdata: counts,
      line: { color: themed("ink"), width: 1.5, shape: "hv" },
      fill: "tonexty",
      fillcolor: themed("line"),
      hovertemplate: "%{customdata:,} keys<extra></extra>",
    },
  ];
}

/** Add the lines of keys below the backend. */
function addKeyPanel(track, traces, layout) {
  const { strips, pixels, plotPixels, share } = keyPanel(track);
  traces.push(...strips.flatMap(keyTraces));
  const bottom = share + KEY_PIXELS.gap / plotPixels;
  for (const axis of [layout.yaxis, layout.yaxis3]) axis.domain = axis.domain.map((y) => bottom + (1 - bottom) * y);
  layout.height = plotPixels + MARGIN_PIXELS + Math.max(0, layout.margin.t - 2 * MARK_ROW_PIXELS);
  layout.legend.y *= (CHART_PIXELS - MARGIN_PIXELS) / plotPixels;
  layout.xaxis.anchor = "y4";
  layout.yaxis4 = { domain: [0, share], range: [pixels + 1, 0], fixedrange: true, visible: false };
}
