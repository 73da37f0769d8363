// Draws what tracemalloc has measured: the size of a structure, and the lines that allocated it.
"use strict";

/** The title and the traced component of each box. */
const TRACED_PARTS = {
  raft_log: ["Raft log", "raft"],
  index: ["keyIndex", "mvcc"],
  backend: ["Backend", "backend"],
  leases: ["Leases", "lease"],
  watchers: ["Watchers", "watch"],
  server: ["gRPC server", "server"],
};

/** Draw the `parts` of the state's member. A single part gets all its lines, and several get one each. */
const drawTraced = (() => {
  const span = (className, ...children) => element("span", { className }, ...children);

  function sourceLine({ file, line, bytes, source, function: name }) {
    const place = span("place", `${file}:${line}`);
    return element(
      "div",
      { className: "line", title: `${name}: ${source}` },
      span("grown", `+${size(bytes)}`),
      place,
      element("code", {}, source),
    );
  }

  /** Why the lines of a part would not show its data, if so. */
  function remark(part, state) {
    if (part === "backend") return "Only Python objects: tracemalloc does not see the records in the mapped file.";
    return (
      part === "server" && !state.response_bytes && "No large response; only connections, metrics and small buffers."
    );
  }

  function structure(part, state, lineCount) {
    const [title, component] = TRACED_PARTS[part];
    const { bytes, empty_bytes: emptyBytes, lines = [] } = state.traced?.[component] ?? {};
    const sizes =
      bytes === undefined
        ? [span("note", state.traced || state.is_earlier ? "not measured" : "measuring…")]
        : [
            element("strong", {}, `traced ${size(bytes)}`),
            span("note", emptyBytes ? `${size(emptyBytes)} when empty` : ""),
          ];
    const details = remark(part, state)
      ? [span("note", remark(part, state))]
      : lines.slice(0, lineCount).map(sourceLine);
    const node = element(
      "div",
      { className: "structure" },
      span("total", span("fill"), title, ...sizes),
      span("lines", ...details),
    );
    node.dataset.part = part;
    return node;
  }

  return (container, state, parts) => {
    container.hidden = !parts.length || state.members.find(({ name }) => name === state.member).state !== "running";
    const subject = state.members.length > 1 ? state.member : "miniet";
    patchChildren(container, [
      element(
        "header",
        {},
        element("h3", {}, "Measured by tracemalloc"),
        span("note", `${subject}’s own heap, and the source lines that made it grow`),
      ),
      ...parts.map((part) => structure(part, state, parts.length > 1 ? 1 : undefined)),
    ]);
  };
})();
