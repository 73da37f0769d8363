// The sliders of the large graph. The server simulates each setting.
"use strict";

/** Return the graph for the sliders. It needs `call` and `show` of explore.js. */
const tunedProjection = (() => {
  /** The axis stays while the graph fills this share of it, so that a change can be seen. */
  const FILLED_SHARE_MIN = 0.2;
  const form = byId("controls");
  const settings = {};
  let projection = { ...report.projection, highest: highestOf(report.projection.history) };
  let requested;

  /** One request at a time: a dragged slider skips the values that it has passed. */
  async function update() {
    if (form.ariaBusy === "true") return;
    form.ariaBusy = true;
    while (requested !== JSON.stringify(settings)) {
      requested = JSON.stringify(settings);
      const result = await call("graph", settings);
      showProblem(result.error ?? "");
      if (result.error) continue;
      const [needed, kept] = [Math.max(highestOf(result.history), result.limit_bytes), projection.highest];
      projection = { ...result, highest: needed <= kept && needed >= FILLED_SHARE_MIN * kept ? kept : needed };
      show(state);
    }
    form.ariaBusy = false;
  }

  for (const [name, { label, values, position }] of Object.entries(report.controls)) {
    const slider = element("input", { type: "range", name, max: values.length - 1, value: position, ariaLabel: label });
    const shown = element("strong");
    const read = () => (settings[name] = shown.textContent = slider.ariaValueText = values[slider.value]);
    slider.oninput = () => (read(), update());
    read();
    form.append(element("label", {}, label, shown, slider));
  }

  return () => projection;
})();
