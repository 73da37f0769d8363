// Holds the selected track and moment, and keeps the page in step with them.
"use strict";

// Without a point, the selection follows the latest one.
const selection = { track: report.firstTrack, point: null, part: null };

const selectedTrack = () => report.tracks[selection.track];

function nearest(points, time) {
  return points.reduce((a, b) => (Math.abs(b.time - time) < Math.abs(a.time - time) ? b : a));
}

function selectedPoint() {
  const { points } = selectedTrack();
  if (!selection.point) return points.at(-1);
  return points.includes(selection.point) ? selection.point : nearest(points, selection.point.time);
}

function selectPoint(point) {
  const track = selectedTrack();
  selection.point = point === track.points.at(-1) ? null : point;
  showMoment();
  moveCursor(track, point);
}

function selectTrack(index) {
  selection.track = index;
  selection.part = report.parts.find(({ label }) => label === selectedTrack().focus) ?? null;
  if (selectedTrack().isRelative) selection.point = selectedTrack().opensAtPeak ? peakOf(selectedTrack().points) : null;
  showReport();
  document.dispatchEvent(new Event("trackchange"));
}

/** Return the buttons below the chart. Each steps through its points in turn. */
function jumps({ points, events, marks, lines, isRelative }, selected) {
  const stages = points.filter(({ stage }) => stage);
  const targets = stages.map((point, index) => [`${index + 1}: ${point.stage}`, [point]]);
  for (const [kind, { glyph, label }] of Object.entries(report.symbols)) {
    const found = events.filter((event) => event.kind === kind).map(({ point }) => point);
    const count = found.length > 1 ? ` ×${found.length}` : "";
    if (found.length) targets.push([`${glyph} ${label}${count}`, found]);
  }
  for (const mark of [...marks].sort((a, b) => a.isOwn - b.isOwn || a.points[0] - b.points[0])) {
    targets.push([mark.text, mark.points.map((place) => points[place])]);
  }
  targets.push(["Peak", [peakOf(points)]]);
  if (lines.length) targets.push(["End", [points.at(-1)]]);
  if (!isRelative) targets.push(["Latest", [points.at(-1)]]);
  return targets.map(([label, found]) => ({
    label,
    isPressed: found.length === 1 && found[0] === selected,
    choose: () => selectPoint(found.find(({ time }) => time > selected.time) ?? found[0]),
  }));
}

function describeMoment(track, point) {
  if (point.note) return point.note;
  if (track.lines.length) {
    const place = track.points.indexOf(point);
    return track.lines.map(({ name, sizes }) => `${name} ${size(sizes[place])}`).join(" · ");
  }
  return track.events
    .filter((event) => event.point === point)
    .map(({ time, text }) => `${utc(time).slice(11, 19)} ${text}`)
    .join(" · ");
}

function showMoment() {
  const [track, point] = [selectedTrack(), selectedPoint()];
  showLedger(track, point);
  showChoices(byId("jumps"), jumps(track, point));
  byId("happened").textContent = describeMoment(track, point);
  Object.assign(byId("moment"), {
    max: track.points.length - 1,
    value: track.points.indexOf(point),
    ariaValueText: `${timeLabel(track, point.time)}, ${size(point.total)}`,
  });
  document.dispatchEvent(new Event("momentchange"));
}

function showReport() {
  const track = selectedTrack();
  if (!track) return;
  const tabs = report.tracks.map(({ name }, index) => ({
    label: name,
    isPressed: index === selection.track,
    choose: () => selectTrack(index),
  }));
  showChoices(byId("tracks"), tabs.length > 1 ? tabs : []);
  showHtml(byId("track-lesson"), track.lesson);
  showHtml(byId("track-notes"), track.notes);
  byId("memory").classList.toggle("focused", Boolean(track.focus));
  for (const event of track.events) event.point ??= nearest(track.points, event.time);
  byId("memory").hidden = !peakOf(track.points).total;
  byId("memory").classList.toggle("panels", track.lines.length > 0);
  byId("timeline").hidden = byId("memory").hidden || track.points.length < 2;
  const pieces = track.summary.split(/(\d{4}-\d\d-\d\d)/); // every second one is a date
  byId("shape").replaceChildren(...pieces.map((text, index) => (index % 2 ? element("time", {}, text) : text)));
  showMoment();
  if (!byId("timeline").hidden) showTimeline(track, selectedPoint(), selectPoint);
}

byId("moment").oninput = ({ target }) => selectPoint(selectedTrack().points[target.value]);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", showReport);
matchMedia("(max-width: 40rem)").addEventListener("change", showReport); // fewer time labels
if (selectedTrack()?.opensAtPeak && !report.refreshSeconds) {
  selection.point = peakOf(selectedTrack().points);
}
showReport();
document.addEventListener("DOMContentLoaded", showReport); // Plotly has loaded by then
