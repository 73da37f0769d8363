// Draws the data directory of an etcd with the member's history.
"use strict";

/**
 * Return the size and contents of the box, for `drawWritePath`.
 *
 * The WAL and the raft snapshots are the member's own files, which have etcd's format.
 * etcd also preallocates its next segment; `files` has the simulated sizes of its db.
 */
const dataDirectory = (() => {
  const ENTRIES_SHOWN = 3;

  const span = (className, ...children) => element("span", { className }, ...children);
  const div = (className, ...children) => element("div", { className }, ...children);
  const group = (label, ...children) => div("bracket", span("caption", label), ...children);
  const older = (count) => (count ? span("omitted", `${count} older`) : "");
  const shortName = (name) => name.replace(/\b0+(?=[0-9a-f])/g, "…");
  /** Below this, the pages of miniet’s file say little about etcd’s. */
  const rough = (bytes) => (bytes < 2 ** 18 ? "almost 0" : `≈ ${(bytes / 2 ** 20).toFixed(1)} MiB`);

  /** A name and a size on a bar, of which `share` is filled. */
  function bar(name, text, share = 0) {
    const node = div("file", span("name", name), span("bytes", text));
    node.style.setProperty("--share", `${(100 * share).toFixed(2)}%`);
    return node;
  }

  function wal({ disk: { segments }, raft_log: log }, files) {
    const last = segments.files.at(-1);
    const written = log.entries.filter((entry) => entry.stage !== "unstable").slice(-ENTRIES_SHOWN);
    const entry = ({ index, kind, writes }) => span("key-text", `#${index} ${kind} ${writes[0]?.key ?? ""}`.trim());
    return group(
      `WAL, up to entry ${log.last_index - log.unstable_count}`,
      older(segments.omitted_count + segments.files.length - 1),
      bar(
        shortName(last.name),
        `${size(files.written_bytes)} written of ${size(last.size_bytes)}`,
        files.written_bytes / last.size_bytes,
      ),
      bar("wal/*.tmp", `empty, ${size(last.size_bytes)}`),
      div("written", ...written.map(entry)),
    );
  }

  function raftSnapshots({ files, omitted_count: omittedCount }) {
    const newest = files.at(-1);
    if (!newest) return group("raft snapshots", span("omitted", "No .snap file yet"));
    const file = bar(shortName(newest.name), size(newest.size_bytes));
    return group(
      "raft snapshots",
      older(omittedCount + files.length - 1),
      file,
      span("omitted", `at entry ${newest.index}`),
    );
  }

  function db(backend, files) {
    const row = (name, bytes) => bar(name, rough(bytes), bytes / files.db_bytes);
    return group(
      "db, the backend’s file",
      row("ls -l", files.db_bytes),
      row("real etcd’s endpoint status", files.reported_bytes),
      row("in use", backend.in_use_bytes),
    );
  }

  return (inspection, files) => {
    const { segments, raft_snapshots: snapshots } = inspection.disk;
    return {
      bytes: segments.size_bytes + segments.files.at(-1).size_bytes + snapshots.size_bytes + files.reported_bytes,
      children: [div("directory", wal(inspection, files), raftSnapshots(snapshots), db(inspection.backend, files))],
    };
  };
})();
