// The sliders of the large graph. The server simulates each setting.
"use strict";

/** The sliders and their graph. They need `call`, `show`, `showProblem` and `state` of explore.js. */
const sliders = (() => {
  /** The axis stays while the graph fills this share of it, so that a change can be seen. */
  const FILLED_SHARE_MIN = 0.2;
  const form = byId("controls");
  const controls = Object.entries(report.controls);
  const inUrl = (value) => value.replace(/[ ,]/g, "");

  /** The value of each slider in a query. One that is missing or unknown gets its default. */
  function settingsOf(query) {
    const wanted = new URLSearchParams(query);
    const valueOf = (name, { values, position }) =>
      values.find((value) => inUrl(value) === wanted.get(name)) ?? values[position];
    return Object.fromEntries(controls.map(([name, control]) => [name, valueOf(name, control)]));
  }

  /** Keep only the settings that differ from the defaults, such as `puts=2000&limit_bytes=1GiB`. */
  function normalize(query) {
    const settings = settingsOf(query);
    const changed = controls.filter(([name, { values, position }]) => settings[name] !== values[position]);
    return changed.map(([name]) => `${name}=${inUrl(settings[name])}`).join("&");
  }

  /** The last graph from the server, with the query that it is for. */
  let projection = { ...report.projection, highest: highestOf(report.projection.history), query: "" };

  /** One request at a time: a dragged slider skips the values that it has passed. */
  async function update(query) {
    form.ariaBusy = true;
    const result = await call("graph", settingsOf(query));
    form.ariaBusy = false;
    showProblem("action", result);
    if (result.error) return;
    const [needed, kept] = [Math.max(highestOf(result.history), result.limit_bytes), projection.highest];
    projection = { ...result, query, highest: needed <= kept && needed >= FILLED_SHARE_MIN * kept ? kept : needed };
    show(state);
  }

  /** Move the sliders to the URL's settings, request their graph if necessary, and return the last graph. */
  function draw() {
    const query = normalize(readUrl().query);
    for (const [name, value] of Object.entries(settingsOf(query))) {
      form[name].value = report.controls[name].values.indexOf(value);
      form[name].previousSibling.textContent = form[name].ariaValueText = value;
    }
    if (query !== projection.query && form.ariaBusy !== "true") update(query);
    return projection;
  }

  for (const [name, { label, values }] of controls) {
    const slider = element("input", { type: "range", name, max: values.length - 1, ariaLabel: label });
    form.append(element("label", {}, label, element("strong"), slider));
  }
  form.oninput = () => {
    const query = controls.map(([name, { values }]) => `${name}=${inUrl(values[form[name].value])}`).join("&");
    writeUrl("replaceState", state, { query });
    draw();
  };

  return { draw, normalize };
})();
