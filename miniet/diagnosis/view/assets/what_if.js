// The what-if form of `miniet view`. The server computes every prediction.
"use strict";

const DISCONNECTED =
  "miniet view is not responding; showing the last reading. Start it again and open its new URL.";
const TIMEOUT_MS = 10000;

// Only changed values are sent; the server fills in the others.
const changes = new Map();
let latestRequest = 0;

/** Return the server's response; null if there is none in time. */
const ask = (path) =>
  fetch(path, { signal: AbortSignal.timeout(TIMEOUT_MS) })
    .then((response) => response.json())
    .catch(() => null);

function scenarioQuery() {
  const member = report.ages[selection.track]?.key ?? selection.track;
  return String(new URLSearchParams([["member", member], ...changes]));
}

function change(name, text) {
  if (text.trim()) changes.set(name, text);
  else changes.delete(name);
  predict();
}

function createControl({ name, label, hint, stops, isChoice }) {
  const field = isChoice
    ? element("select", { id: name })
    : element("input", { id: name, type: "text", placeholder: "not set", spellcheck: false });
  field.onchange = () => change(name, (field.submitted = field.value));
  const slider = element("input", { type: "range", max: stops.length - 1, ariaLabel: label, hidden: isChoice });
  slider.oninput = () => change(name, (field.value = field.submitted = stops[slider.value]));
  const title = element("label", { htmlFor: name }, label);
  return element("div", { className: "control" }, title, field, slider, element("small", {}, hint));
}

function showControl(control) {
  const { name, text, stops, position, isFixed, isChoice } = control;
  if (!byId(name)) byId("controls").append(createControl(control));
  const field = byId(name);
  if (isChoice) patch(field, element("select", {}, ...stops.map((stop) => new Option(stop))));
  // Leave a field alone only while it holds text that the user has not submitted.
  const hasFocus = field === document.activeElement;
  if (isFixed || !hasFocus || field.value === field.submitted) {
    const isReplaced = hasFocus && field.value !== text && field.selectionEnd > field.selectionStart;
    field.value = field.submitted = text;
    if (isReplaced) field.select();
  }
  field.disabled = isFixed;
  field.parentNode.classList.toggle("changed", changes.has(name) && !isFixed);
  Object.assign(field.nextSibling, { value: position, ariaValueText: text || "not set", disabled: isFixed });
}

const NO_LEDGER = { parts: {}, total: 0 };

function showComparison(measured = NO_LEDGER, predicted = NO_LEDGER) {
  const scale = Math.max(measured.total, predicted.total, measured.limit ?? 0);
  const labelled = (id, label, ledger) => [
    element("p", {}, label, element("strong", { id }, ledger.total ? size(ledger.total) : "–")),
    ledgerBar(ledger, scale),
  ];
  byId("comparison").replaceChildren(
    ...labelled("measured", measured.isResident === false ? "Live heap at startup" : "Measured RSS", measured),
    ...labelled("predicted", "Predicted peak RSS", predicted),
  );
  const rows = visibleParts([measured, predicted]).map((part) => {
    const sizes = [measured, predicted].map((ledger) => bytesOf(ledger, part));
    return element(
      "tr",
      {},
      nameCell(measured, part),
      ...sizes.map((bytes) => cell("size", bytes ? size(bytes) : "–")),
    );
  });
  fillTable(byId("changes"), [["Component", "text"], ["Now"], ["Predicted"]], rows);
}

function showPrediction({ error, advice, controls, measured, predicted }) {
  byId("what-if").hidden = false;
  patch(byId("rejected"), element("p", {}, ...(error ? [error] : [])));
  showHtml(byId("advice"), advice ?? "");
  if (controls) byId("scenario").hidden = false;
  // After an error, the changed fields keep what the user typed.
  controls?.filter(({ name }) => !error || !changes.has(name)).forEach(showControl);
  if (!byId("scenario").hidden) showComparison(measured, predicted);
}

async function predict() {
  const request = ++latestRequest;
  const result = (await ask(`what-if?${scenarioQuery()}`)) ?? { error: DISCONNECTED };
  if (request !== latestRequest) return;
  showPrediction(result);
  const isNewer = result.time && result.time !== selectedTrack().points.at(-1).time;
  if (isNewer) document.dispatchEvent(new Event("newreading"));
}

function resetScenario() {
  changes.clear();
  byId("controls").replaceChildren();
  predict();
}

byId("scenario").onsubmit = (event) => event.preventDefault();
byId("scenario").onreset = resetScenario;
document.addEventListener("trackchange", resetScenario);
predict();
