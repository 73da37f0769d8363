// The URL is the only store of the page's mode and of its sliders:
//
//   #raft-log/3           mode "lesson": a step, with only the boxes that it has introduced
//   #free/raft-log/3      mode "free": the same step, with all boxes and actions
//   #experiment           mode "free", after the user's own changes
//   #settings?puts=2000   mode "settings"
//
// In every mode, the query has the sliders that are not at their defaults.
"use strict";

/** Return the URL's `mode` and `query`, and the `action` that shows its step or experiment, if any. */
function readUrl() {
  const [path, query = ""] = location.hash.slice(1).split("?");
  if (path === "settings") return { mode: "settings", query };
  if (path === "experiment") return { mode: "free", query, action: { action: "show", row: "" } };
  const [lesson, step = ""] = path.replace(/^free\//, "").split("/");
  return {
    mode: path.startsWith("free/") ? "free" : "lesson",
    query,
    action: path && { action: "open", lesson, step },
  };
}

/** Write the URL of a state with `method`, "pushState" or "replaceState". By default, keep the mode and the query. */
function writeUrl(method, { lesson, position }, { mode = readUrl().mode, query = readUrl().query } = {}) {
  const step = `${mode === "free" ? "free/" : ""}${lesson}${position ? `/${position}` : ""}`;
  const path = mode === "settings" ? "settings" : position === null ? "experiment" : step;
  const settings = sliders.normalize(query);
  const hash = `#${path}${settings && `?${settings}`}`;
  if (hash !== location.hash) history[method](null, "", hash);
}
