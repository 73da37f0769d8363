// The sliders of the large graph. The server simulates each setting.
"use strict";

/** The sliders and their graph. They need `call`, `show` and `showUrl` of explore.js. */
const sliders = (() => {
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
      if (state) show(state);
    }
    if (!actionCount) showUrl("replaceState");
    form.ariaBusy = false;
  }

  const controls = Object.entries(report.controls);
  const inUrl = (value) => value.replace(/[ ,]/g, "");
  for (const [name, { label, values, position }] of controls) {
    const slider = element("input", { type: "range", name, max: values.length - 1, value: position, ariaLabel: label });
    const shown = element("strong");
    const read = () => (settings[name] = shown.textContent = slider.ariaValueText = values[slider.value]);
    slider.oninput = () => (read(), update());
    read();
    form.append(element("label", {}, label, shown, slider));
  }

  /** The settings that differ from the defaults, such as `?puts=2000&limit_bytes=1GiB`. */
  function query() {
    const changed = controls.filter(([name, { values, position }]) => settings[name] !== values[position]);
    return changed.map(([name], index) => `${index ? "&" : "?"}${name}=${inUrl(settings[name])}`).join("");
  }

  /** Move the sliders to a query's settings. One that is missing or unknown gets its default. */
  function follow(text) {
    const wanted = new URLSearchParams(text);
    for (const [name, { values, position }] of controls) {
      const index = values.map(inUrl).indexOf(wanted.get(name));
      form[name].value = index < 0 ? position : index;
      form[name].oninput();
    }
  }

  return { projection: () => projection, query, follow };
})();
