// The what-if form of `miniet view`. The server computes every prediction.
"use strict";

const DISCONNECTED = "miniet view is not responding. Start it again and open its new URL.";

// Only changed values are sent; the server fills in the others.
const changes = new Map();
let latestRequest = 0;

function change(name, text) {
  if (text.trim()) changes.set(name, text);
  else changes.delete(name);
  predict();
}

function createControl({ name, label, hint, stops, isChoice }) {
  const field = isChoice
    ? element("select", { id: name }, ...stops.map((stop) => new Option(stop)))
    : element("input", { id: name, type: "text", placeholder: "not set", spellcheck: false });
  field.onchange = () => change(name, field.value);
  const slider = element("input", { type: "range", max: stops.length - 1, ariaLabel: label, hidden: isChoice });
  slider.oninput = () => change(name, (field.value = stops[slider.value]));
  const title = element("label", { htmlFor: name }, label);
  return element("div", { className: "control" }, title, field, slider, element("small", {}, hint));
}

function showControl(control) {
  const { name, text, position, isFixed } = control;
  if (!byId(name)) byId("controls").append(createControl(control));
  const field = byId(name);
  // Leave a field alone while the user types in it.
  if (isFixed || field !== document.activeElement || !field.value) field.value = text;
  field.disabled = isFixed;
  field.parentNode.classList.toggle("changed", changes.has(name) && !isFixed);
  Object.assign(field.nextSibling, { value: position, ariaValueText: text || "not set", disabled: isFixed });
}

function showComparison(measured, predicted) {
  const scale = Math.max(measured.total, predicted.total, measured.limit ?? 0);
  const labelled = (id, label, ledger) => [
    element("p", {}, label, element("strong", { id }, size(ledger.total))),
    ledgerBar(ledger, scale),
  ];
  byId("comparison").replaceChildren(
    ...labelled("measured", measured.isResident ? "Measured RSS" : "Live heap at startup", measured),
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

async function predict() {
  const request = ++latestRequest;
  const query = new URLSearchParams([["member", selection.track], ...changes]);
  const result = await fetch(`what-if?${query}`)
    .then((response) => response.json())
    .catch(() => ({ error: DISCONNECTED }));
  if (request !== latestRequest) return;
  byId("what-if").hidden = false;
  byId("what-if").classList.toggle("stale", "error" in result);
  byId("rejected").textContent = result.error ?? "";
  byId("advice").innerHTML = result.advice ?? ""; // escaped by the server
  if (result.error) return;
  byId("scenario").hidden = false;
  result.controls.forEach(showControl);
  showComparison(result.measured, result.predicted);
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
