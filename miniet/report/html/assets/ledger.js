// Draws one ledger: its totals, its bar and its table.
"use strict";

const VISIBLE_SHARE = 0.005;

const bytesOf = (ledger, part) => ledger.parts[part.id]?.[0] ?? 0;
const methodOf = (ledger, part) => (part.id === "unexplained" ? "unexplained" : (ledger.parts[part.id]?.[1] ?? ""));
const peakOf = (points) => points.reduce((a, b) => (b.total > a.total ? b : a));
/** Return the ledger to draw for a point: its growth above the idle server, if it has one. */
const drawn = (point) => point.growth ?? point;
const totalLabel = (ledger) => (ledger.isResident ? "RSS" : "Live heap");
const cell = (className, ...children) => element("td", { className }, ...children);

/** Return the parts that are large enough to see in at least one of the ledgers. */
function visibleParts(ledgers, scale = 0) {
  return report.parts.filter((part) =>
    ledgers.some((ledger) => bytesOf(ledger, part) > VISIBLE_SHARE * (scale || ledger.total)),
  );
}

/** Return a part's coloured area, as wide as its share of `scale` bytes. */
function segment(ledger, part, scale) {
  const bytes = bytesOf(ledger, part);
  return element("div", {
    className: `fill ${methodOf(ledger, part)}`,
    style: `--colour: ${part.colour}; width: ${(100 * bytes) / scale}%`,
    title: `${part.label}: ${size(bytes)}`,
  });
}

function nameCell(ledger, part) {
  const method = methodOf(ledger, part);
  const swatch = element("i", {
    className: `swatch fill ${method}`,
    style: `--colour: ${part.colour}`,
    role: "img",
    ariaLabel: method || "none",
  });
  return cell("text", swatch, part.label);
}

function ledgerBar(ledger, scale) {
  const against = ledger.limit ? ` of a limit of ${size(ledger.limit)}` : "";
  const bar = element(
    "div",
    { className: "bar", role: "img", ariaLabel: size(ledger.total) + against },
    ...report.parts.filter((part) => bytesOf(ledger, part)).map((part) => segment(ledger, part, scale)),
  );
  if (ledger.limit) {
    const share = ledger.limit / scale;
    const line = { className: share > 0.5 ? "limit far" : "limit", style: `left: ${100 * share}%` };
    bar.append(element("div", line, element("span", {}, "limit")));
  }
  return bar;
}

function fillTable(table, columns, rows) {
  const heads = columns.map(([text, className = ""]) => element("th", { className }, text));
  table.replaceChildren(element("thead", {}, element("tr", {}, ...heads)), element("tbody", {}, ...rows));
}

function showTotals(track, point) {
  const latest = report.refreshSeconds ? track.points.at(-1) : point;
  const when = (shown) => (track.points.length > 1 ? ` at ${timeLabel(track, shown.time)}` : "");
  const totals = [[totalLabel(point) + when(point), size(point.total)]];
  if (point.growth) {
    totals.push(["Above the idle server, drawn below", size(point.growth.total)]);
    totals.push(["Peak above the idle server", size(peakOf(track.points).growth.total)]);
  }
  if (point.peak && !track.isRelative) {
    totals.push([point.isPeakMeasured ? "Peak since startup" : "Estimated peak", size(point.peak)]);
  }
  if (point.limit) {
    const used = point.isResident ? `, ${Math.round((100 * point.total) / point.limit)}% used` : "";
    totals.push([`Memory limit${point === latest ? "" : " then"}${used}`, size(point.limit)]);
  }
  // A selected moment must not hide the present from the reader of a live page.
  if (point !== latest) totals.push([`Latest ${totalLabel(latest)}${when(latest)}`, size(latest.total)]);
  if (latest.limit !== point.limit) totals.push(["Latest memory limit", latest.limit ? size(latest.limit) : "none"]);
  byId("totals").replaceChildren(
    ...totals.map(([label, value]) => element("div", {}, element("small", {}, label), element("strong", {}, value))),
  );
}

/** Show a point. All tracks share a scale, and all points of a track share their rows. */
function showLedger(track, selected) {
  const point = drawn(selected);
  const scale = Math.max(1, point.limit ?? 0, ...report.tracks.map(({ points }) => drawn(peakOf(points)).total));
  const hasPanels = track.lines.length > 0;
  const parts = hasPanels
    ? report.parts.filter((part) => track.points.some((each) => bytesOf(each, part)))
    : visibleParts(track.points.map(drawn), track.isRelative ? drawn(peakOf(track.points)).total : 0);
  const largest = Math.max(1, ...parts.map((part) => bytesOf(point, part)));
  const amounts = (bytes) => [
    cell("size", bytes ? size(bytes) : "–"),
    cell("percent", bytes ? `${Math.round((100 * bytes) / point.total)}%` : ""),
  ];
  const rows = parts.map((part) => {
    const source = point.parts[part.id]?.slice(1).filter(Boolean).join(": ") ?? "";
    const startsOverhead = !hasPanels && part === parts.find(({ isLive }) => !isLive);
    return element(
      "tr",
      { className: startsOverhead ? "overhead" : "", title: source },
      nameCell(point, part),
      ...amounts(bytesOf(point, part)),
      cell("share", segment(point, part, largest)),
      cell("text source", source),
    );
  });
  if (hasPanels) rows.forEach((row, index) => makeSelectable(row, parts[index]));
  const rest = parts.reduce((left, part) => left - bytesOf(point, part), point.total);
  if (rest) {
    const name = cell("text", element("i", { className: "swatch" }), "smaller parts");
    rows.push(element("tr", {}, name, ...amounts(rest), cell("share"), cell("source")));
  }
  const columns = [["Component", "text"], ["Size"], ["Share"], ["", "share"], ["Source", "text source"]];
  fillTable(byId("ledger"), columns, rows);
  showTotals(track, selected);
  byId("bar").replaceChildren(ledgerBar(point, scale));
  byId("mapped").hidden = 2 * bytesOf(selected, { id: "mapped-file" }) <= selected.total;
}
