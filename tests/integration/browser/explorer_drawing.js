// Returns the numbers and revisions that the explorer's diagram shows.
() => {
  const texts = (root, selector) =>
    [...root.querySelectorAll(selector)].map((node) => node.textContent.replace("✕ ", ""));
  const box = (part) => document.querySelector(`.box[data-part=${part}]`);
  const list = (root, item, label) => ({
    kept: texts(root, `${item}:not(.ghost)${label}`),
    added: texts(root, `${item}.new${label}`),
    ghosts: [...root.querySelectorAll(`${item}.ghost`)].map((node) =>
      (node.querySelector(".number") ?? node).textContent.replace("✕ ", ""),
    ),
    older: texts(root, ".omitted").filter((text) => text.endsWith("older")),
  });
  return {
    records: list(box("backend"), ".record", " .number"),
    keys: Object.fromEntries(
      [...box("index").querySelectorAll(".history")].map((row) => [row.firstChild.title, list(row, ".pill", "")]),
    ),
    removedKeyCount: box("index").querySelectorAll(".removed").length + parseInt(texts(box("index"), ".keys")[0] ?? 0),
    omittedKeys: texts(box("index"), ".histories > .omitted"),
    entries: texts(box("raft_log"), ".position").filter(Boolean),
    entryRevisions: texts(box("raft_log"), ".number"),
    leases: texts(box("leases"), ".lease:not(.ghost) .number"),
    watchers: [...box("watchers").querySelectorAll(".watcher")].map((row) => ({
      state: texts(row, "strong.state")[0],
      queued: row.querySelectorAll(".slot.full").length,
      batch: texts(row, ".batch .pill"),
      inBackend: texts(row, ".behind:not(.lost) .omitted"),
      compacted: texts(row, ".lost .omitted"),
    })),
    summaries: ["raft_log", "index", "leases"].map((part) => texts(box(part), ".summary")[0]),
    clock: texts(document, ".revisions")[0],
  };
};
