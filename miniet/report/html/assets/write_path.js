// Draws one `Inspection` as a diagram of the write path. It needs common.js.
"use strict";

/** Give `parent` these children, reusing its nodes so that focus and clicks survive. */
function patchChildren(parent, children) {
  children.forEach((wanted, position) => {
    const node = parent.childNodes[position];
    if (!node) parent.append(wanted);
    else if (node.isEqualNode(wanted)) return;
    else if (node.nodeName !== wanted.nodeName || node instanceof Text) node.replaceWith(wanted);
    else {
      for (const name of node.getAttributeNames()) if (!wanted.hasAttribute(name)) node.removeAttribute(name);
      for (const { name, value } of wanted.attributes) node.setAttribute(name, value);
      patchChildren(node, [...wanted.childNodes]);
    }
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

/**
 * Draw `inspection`, the result of `Inspection.to_json()`, into `container`.
 *
 * A click on a revision highlights its copies; the selection survives redrawing.
 * All options may be left out:
 *   previous    an earlier inspection of the same server; the differences are marked
 *   scaleBytes  the size of a full meter; by default, that of the largest structure
 *   focus       the box to emphasize: "server", or a field name such as "raft_log"
 *   select      the revision to select; null for none
 *   parts       the boxes to draw; by default, all
 *   isDown      whether the process has ended, so that only its files are left
 *   wasDown     the same for `previous`
 *   clients     nodes to draw above the server
 *   disk        {bytes, children}: a box for the data directory
 *   traced      bytes that tracemalloc attributes to each component
 *   mappedRange the least and the most of the backend that is resident in etcd
 *   server      {bytes, previousBytes, summary, children}: a box for the gRPC server;
 *               redrawing copies the children's attributes, but not their event handlers
 */
const drawWritePath = (() => {
  /** Tiles are full at the size of the largest value, but not below this. */
  const TILE_BYTES_MIN = 256 * 1024;
  const QUEUED_EVENTS_SHOWN = 3;
  const GHOSTS_MAX = 6;
  /** With more items, keys lose their captions and records their sizes. */
  const KEYS_ROOMY_MAX = 4;
  const RECORDS_ROOMY_MAX = 8;

  const BOXES = {
    server: { title: "gRPC server", where: "on the heap" },
    raft_log: { title: "Raft log", where: "on the heap", component: "raft" },
    index: { title: "keyIndex", where: "on the heap", component: "mvcc" },
    backend: { title: "Backend", where: "in a mapped file" },
    leases: { title: "Leases", where: "on the heap", component: "lease" },
    watchers: { title: "Watchers", where: "on the heap", component: "watch" },
    disk: { title: "Data directory", where: "on etcd’s disk" },
  };
  const WATCHER_STATES = {
    synced: "Gets each new event as it happens",
    unsynced: "Catches up by reading older revisions from the backend",
    victim: "Keeps a batch of events that did not fit into the queue",
  };

  // ---- building blocks

  const classes = (...names) => names.filter(Boolean).join(" ");
  const div = (className, ...children) => element("div", { className }, ...children);
  const span = (className, ...children) => element("span", { className }, ...children);
  const whole = (count) => count.toLocaleString("en-US");
  const counted = (count, noun, plural = `${noun}s`) => `${whole(count)} ${count === 1 ? noun : plural}`;
  const keyText = (key) => element("span", { className: "key-text", title: key }, element("bdi", { dir: "ltr" }, key));
  const leaseId = (id) => id.replace(/^0+(?=.)/, "");
  const roughSize = (bytes) => size(bytes).replace(/[\d.]+/, (digits) => Number(Number(digits).toPrecision(2)));
  /** The key of a backend record: the changes of one request are 5, 5.1, 5.2. */
  const revisionText = ({ revision, sub }) => (sub ? `${revision}.${sub}` : `${revision}`);
  const omitted = (count, text) => (count ? span("omitted", `${whole(count)} ${text}`) : "");
  const empty = (items, text) => (items.length ? "" : span("omitted", text));

  function withShare(node, part, total) {
    node.style.setProperty("--share", `${(100 * Math.min(1, part / total)).toFixed(2)}%`);
    return node;
  }

  /** An item that is a copy of a revision, and so can be selected. */
  function copy(className, revision, place, ...children) {
    if (revision === null) return div(className, ...children);
    const node = element("button", { type: "button", className, title: `Revision ${revision}: ${place}` }, ...children);
    Object.assign(node.dataset, { revision, place });
    return node;
  }

  const bracket = (className, label, ...children) =>
    div(`bracket ${className}`, span("caption", label), div("items", ...children));

  /** Compare two lists of items. Nothing is new or removed without an earlier list. */
  function difference(before, now, identify, isComplete) {
    const known = new Set(before?.map(identify));
    const kept = new Set(now.map(identify));
    return {
      mark: (item) => before && !known.has(identify(item)) && "new",
      removed: before && isComplete ? before.filter((item) => !kept.has(identify(item))) : [],
    };
  }

  const isNew = (view, { revision }) => view.previous && revision > view.previous.revision;

  /**
   * The ghosts of removed revisions: each one's `face`, or else their number.
   * `before` and `now` are {items, count}: the newest revisions, and the number of all.
   */
  function removedRevisions(view, before, now, face, noun) {
    if (!before) return [];
    const addedCount = now.items.filter((item) => isNew(view, item)).length;
    const isComplete = now.items.length === now.count;
    if (addedCount === now.items.length && !isComplete) return []; // more may be new
    const count = before.count + addedCount - now.count;
    const { removed } = difference(before.items, now.items, revisionText, isComplete);
    if (removed.length === count && count <= GHOSTS_MAX) return removed.map(face);
    return count > 0 ? [[span("", counted(count, noun))]] : [];
  }

  /** The size of a structure. That of the backend is its file's. */
  function bytesOf(inspection, part) {
    const structure = inspection?.[part];
    if (!structure || part === "disk") return undefined;
    return part === "backend" ? structure.in_use_bytes + structure.free_bytes : structure.size.miniet_bytes;
  }

  function box(view, part, { bytes, previousBytes, summary = "", children, fills, footer = "" }) {
    const { title, where } = BOXES[part];
    const change = bytes - (previousBytes ?? bytes);
    const delta = change ? span("delta", `${change > 0 ? "+" : "−"}${size(Math.abs(change))}`) : "";
    const meter = (fills ?? [["fill", bytes]]).map(([name, share]) => withShare(span(name), share, view.scaleBytes));
    const node = element(
      "section",
      { className: classes("box", part === view.focus && "focus"), ariaLabel: title },
      element(
        "header",
        {},
        element("h3", {}, span("swatch fill"), title),
        span("where", where),
        delta,
        element("strong", {}, size(bytes)),
      ),
      div("meter", ...meter),
      div("contents", ...children),
      element("footer", {}, span("summary", summary), span("figures", footer)),
    );
    node.dataset.part = part;
    node.classList.toggle("changed", Boolean(change || node.querySelector(".new, .ghost")));
    return node;
  }

  function inEtcd(view, part) {
    const likely = `in etcd ≈ ${roughSize(view.now[part].size.etcd_bytes)}`;
    if (part !== "backend") return likely;
    const [own, [least, most] = []] = [view.now.backend.resident_bytes, view.mappedRange];
    const range = most > 1.2 * least ? ` (${roughSize(least)} to ${roughSize(most)})` : "";
    return `${own === null ? "" : `${size(own)} resident · `}${likely} resident${range}`;
  }

  function structureBox(view, part, contents) {
    const traced = view.traced?.[BOXES[part].component];
    const figures = [traced === undefined ? "" : `traced ${size(traced)}`, inEtcd(view, part)];
    return box(view, part, {
      bytes: bytesOf(view.now, part),
      previousBytes: view.wasDown && part !== "backend" ? 0 : bytesOf(view.previous, part),
      footer: view.isDown ? "" : figures.filter(Boolean).join(" · "),
      ...contents,
    });
  }

  function unavailable(part, reason = "Not stored in this source") {
    const { title } = BOXES[part];
    const header = element("header", {}, element("h3", {}, title));
    const node = element(
      "section",
      { className: "box unavailable", ariaLabel: title },
      header,
      span("omitted", reason),
    );
    node.dataset.part = part;
    return node;
  }

  // ---- the structures

  function logEntry(view, entry, mark) {
    const log = view.now.raft_log;
    const subject = entry.writes.length
      ? keyText(entry.writes[0].key)
      : span("detail", leaseId(entry.detail).replace("revision", "at"));
    const moreCount = entry.writes.length + entry.omitted_write_count - 1;
    const tile = copy(
      classes("tile", entry.stage, mark),
      entry.revision,
      `raft log entry ${entry.index} (${size(entry.size_bytes)})`,
      span("kind", entry.kind),
      span("subject", subject, moreCount > 0 ? `+${moreCount}` : ""),
      span("bytes", size(entry.size_bytes)),
      entry.revision === null ? "" : span("number", `rev ${entry.revision}`),
    );
    const positions = { "raft\nsnapshot": log.snapshot_index, commit: log.commit_index, applied: log.applied_index };
    const flags = Object.keys(positions).filter((name) => positions[name] === entry.index);
    return div(
      "entry",
      span("position", `#${entry.index}`),
      withShare(tile, entry.size_bytes, view.tileBytes),
      span("flags", flags.join("\n")),
    );
  }

  function raftLog(view) {
    const log = view.now.raft_log;
    if (!log) return unavailable("raft_log");
    const before = view.previous?.raft_log;
    const { mark } = difference(before?.entries, log.entries, (entry) => `${entry.index} ${entry.term} ${entry.stage}`);
    const draw = (isUnstable) =>
      log.entries
        .filter((entry) => (entry.stage === "unstable") === isUnstable)
        .map((entry) => logEntry(view, entry, mark(entry)));
    // A leader's snapshot empties the log, and skips entries that were never in it.
    const droppedCount = before ? (log.entry_count ? log.first_index - before.first_index : before.entry_count) : 0;
    const dropped = div(
      "entry",
      span("position"),
      div("tile ghost", span("", whole(droppedCount)), span("", "dropped")),
    );
    const stored = [
      droppedCount > 0 && !view.wasDown ? dropped : "",
      omitted(log.omitted_count, "older"),
      ...draw(false),
    ];
    return structureBox(view, "raft_log", {
      // Files do not record the flags that decide when the log is truncated.
      summary:
        counted(log.entry_count, "entry", "entries") +
        (view.now.watchers ? ` · truncated after ${whole(log.truncation_in)} more` : ""),
      children: [
        div("brackets", bracket("stored", "MemoryStorage", ...stored), bracket("pending", "unstable", ...draw(true))),
      ],
    });
  }

  function keyHistory(view, history) {
    const revisionsOf = (each) =>
      each && { items: each.generations.flatMap(({ revisions }) => revisions), count: each.revision_count };
    const before = view.previous?.index.keys.find(({ key }) => key === history.key);
    const label = (item) => `${item.is_tombstone ? "✕ " : ""}${revisionText(item)}`;
    const generations = history.generations
      .filter(({ revisions }) => revisions.length)
      .map(({ revisions }) => {
        const isClosed = revisions.at(-1).is_tombstone;
        const pills = revisions.map((item) => {
          const place = item.is_tombstone ? "keyIndex (a tombstone)" : "keyIndex (only the number)";
          return copy(
            classes("pill", item.is_tombstone && "tombstone", isNew(view, item) && "new"),
            item.revision,
            place,
            label(item),
          );
        });
        return bracket(
          classes("generation", isClosed && "closed"),
          isClosed ? "closed generation" : "generation",
          ...pills,
        );
      });
    const ghosts = removedRevisions(
      view,
      revisionsOf(before),
      revisionsOf(history),
      (item) => [label(item)],
      "revision",
    );
    return div(
      classes("history", history.isRemoved && "removed"),
      keyText(history.key),
      ...ghosts.map((children) => span("pill ghost", ...children)),
      omitted(history.omitted_count, "older"),
      ...generations,
    );
  }

  function keyIndex(view) {
    const index = view.now.index;
    const before = view.previous?.index.keys;
    const { removed } = difference(before, index.keys, ({ key }) => key, !index.omitted_count);
    const histories = [
      ...index.keys,
      ...removed.map(({ key }) => ({ key, generations: [], revision_count: 0, isRemoved: true })),
    ];
    const rows = histories.map((history) => keyHistory(view, history));
    // Only without a write in between does the number of keys tell how many are gone.
    const goneCount =
      view.previous?.revision === view.now.revision ? view.previous.index.key_count - index.key_count : 0;
    if (goneCount > removed.length)
      rows.push(span("pill ghost keys", counted(goneCount - removed.length, removed.length ? "more key" : "key")));
    return structureBox(view, "index", {
      summary: `${counted(index.key_count, "key")} · ${counted(index.revision_count, "revision")}`,
      children: [
        div(
          classes("histories", index.keys.length > KEYS_ROOMY_MAX && "dense"),
          ...rows,
          omitted(index.omitted_count, index.omitted_count === 1 ? "more key" : "more keys"),
          empty(rows, "No keys"),
        ),
      ],
    });
  }

  function backend(view) {
    const file = view.now.backend;
    const recordsOf = (each) => each && { items: each.records, count: each.record_count };
    const wasOpen = new Set(view.previous?.backend.records.filter((record) => !record.is_committed).map(revisionText));
    const mark = (record) =>
      (isNew(view, record) || (record.is_committed && wasOpen.has(revisionText(record)))) && "new";
    const value = (record) => (record.value_bytes === null ? "tombstone" : size(record.value_bytes));
    const face = (record) => [
      span("subject", span("number", revisionText(record)), keyText(record.key)),
      span("bytes", value(record)),
    ];
    const tile = (record) => {
      const className = classes(
        "tile record",
        record.is_live ? "live" : "old",
        record.value_bytes === null && "tombstone",
        mark(record),
      );
      const version = record.version ? `, version ${record.version}, create_revision ${record.create_revision}` : "";
      const place = `backend${record.is_committed ? "" : "’s open transaction"} (${value(record)}${version})`;
      return withShare(
        copy(className, record.revision, place, ...face(record)),
        record.value_bytes ?? 0,
        view.tileBytes,
      );
    };
    const ghosts = removedRevisions(view, recordsOf(view.previous?.backend), recordsOf(file), face, "record");
    const stored = file.records.filter((record) => record.is_committed).map(tile);
    const open = file.records.filter((record) => !record.is_committed).map(tile);
    // A crash removes only records that were never in the file.
    (view.isDown ? open : stored).unshift(...ghosts.map((children) => div("tile record ghost", ...children)));
    return structureBox(view, "backend", {
      fills: [
        ["fill", file.in_use_bytes],
        ["fill estimated", file.free_bytes],
      ],
      summary: span(
        "",
        span("swatch fill"),
        `${size(file.in_use_bytes)} in use `,
        span("swatch fill estimated"),
        `${size(file.free_bytes)} free`,
      ),
      children: [
        div(
          "brackets",
          bracket(
            classes("stored", stored.length > RECORDS_ROOMY_MAX && "crowded"),
            "records in the file, by revision",
            omitted(file.omitted_count, "older"),
            ...stored,
          ),
          bracket("pending", "open txn", ...open),
        ),
      ],
    });
  }

  function leaseHeap(view) {
    const heap = view.now.leases;
    const { mark, removed } = difference(
      view.previous?.leases.leases,
      heap.leases,
      ({ id }) => id,
      !heap.omitted_count,
    );
    const isKnown = !view.previous?.leases.omitted_count;
    const longest = Math.max(1, ...heap.leases.map((lease) => lease.ttl_s));
    const row = (lease) => {
      const isRunning = !lease.is_revoked && lease.expires_in_s !== null;
      const idle = lease.is_revoked ? "revoked, still in the heap" : `TTL ${whole(lease.ttl_s)} s`;
      const time = span("countdown", isRunning ? `expires in ${whole(Math.ceil(lease.expires_in_s))} s` : idle);
      return div(
        classes("lease", isKnown && mark(lease)),
        span("number", leaseId(lease.id)),
        withShare(time, isRunning ? lease.expires_in_s : 0, longest),
        span("attached", ...lease.keys.map(keyText), omitted(lease.key_count - lease.keys.length, "more")),
      );
    };
    const rows = [
      ...removed.map((lease) => div("lease ghost", span("number", leaseId(lease.id)), span("countdown", "gone"))),
      ...heap.leases.map(row),
    ];
    return structureBox(view, "leases", {
      summary: counted(heap.lease_count, "lease"),
      children: [
        rows.length ? bracket("heap", "lease heap, next to expire first", ...rows) : empty(rows, "No leases"),
        omitted(heap.omitted_count, "more"),
      ],
    });
  }

  function watcher(view, item) {
    const before = view.previous?.watchers?.watchers.find(({ stream, id }) => stream === item.stream && id === item.id);
    const slots = Array.from({ length: item.queue_limit }, (_, position) =>
      span(position < item.queued_count ? "slot full" : "slot"),
    );
    const { mark } = difference(view.previous && (before?.events ?? []), item.events, ({ revision }) => revision);
    const pill = (place) => (event) =>
      copy(classes("pill", mark(event)), event.revision, `${place} (${size(event.size_bytes)})`, `${event.revision}`);
    const queued = item.events.filter((event) => !event.is_in_victim_batch).slice(-QUEUED_EVENTS_SHOWN);
    const batch = item.events.filter((event) => event.is_in_victim_batch);
    const earlierCount = item.event_count - item.victim_event_count - queued.length;
    const states = Object.entries(WATCHER_STATES).map(([state, title]) =>
      state === item.state
        ? element(
            "strong",
            { className: classes("state", state, view.previous && before?.state !== state && "new"), title },
            state,
          )
        : element("span", { className: "state", title, ariaHidden: true }, state),
    );
    // A watcher that needs a compacted revision reads nothing more from the backend.
    const isLost = item.next_revision < view.now.compact_revision;
    const last = isLost ? view.now.compact_revision - 1 : view.now.revision;
    const label = isLost ? "compacted, so it will be canceled" : "only in the backend";
    const rest = bracket(
      isLost ? "behind lost" : "behind",
      label,
      span("omitted", `revisions ${item.next_revision} to ${last}`),
    );
    const waiting = [
      queued.length
        ? bracket("queued", "in the queue", omitted(earlierCount, "older"), ...queued.map(pill("watch queue")))
        : "",
      batch.length ? bracket("batch", "victim batch", ...batch.map(pill("victim batch"))) : "",
      item.state !== "synced" && item.next_revision <= last ? rest : "",
    ];
    const range = item.range_end ? ` to ${item.range_end}` : "";
    return div(
      "watcher",
      div("line", keyText(`${item.key}${item.is_prefix ? "*" : range}`), span("states", ...states)),
      div("line", span("queue-text", `${item.queued_count} of ${item.queue_limit} responses`), div("queue", ...slots)),
      div("brackets", ...waiting),
    );
  }

  function watchers(view) {
    const all = view.now.watchers;
    if (!all) return unavailable("watchers");
    const compactedCount = all.compacted_count ?? 0;
    const count = all.synced_count + all.unsynced_count + all.victim_count + compactedCount;
    return structureBox(view, "watchers", {
      summary: `${counted(count, "watcher")} · ${counted(all.event_count, "event")} waiting`,
      children: [
        ...all.watchers.map((item) => watcher(view, item)),
        omitted(all.omitted_count, "more"),
        compactedCount ? omitted(compactedCount, "compacted, not yet canceled") : empty(all.watchers, "No watchers"),
      ],
    });
  }

  // ---- the whole diagram

  function arrows(view) {
    const [log, before] = [view.now.raft_log, view.previous?.raft_log];
    const written = (each) => each.last_index - each.unstable_count;
    const lit = (position) => log && before && position(log) > position(before) && "lit";
    const arrow = (label, position) => div(classes("arrow", lit(position)), span("", label));
    return {
      propose: arrow("propose", (each) => each.last_index),
      apply: arrow("apply", (each) => each.applied_index),
      append: arrow("append", written),
      wal: log && div("wal", element("strong", {}, "WAL"), ` on disk, up to entry ${written(log)}`),
      isApplied: lit((each) => each.applied_index),
    };
  }

  /** The chosen boxes from the top down, and the arrows between them. */
  function diagram(view) {
    const { propose, apply, append, wal, isApplied } = arrows(view);
    const has = (part) => view.parts?.includes(part) ?? true;
    const drawn = (part, draw) => {
      if (!has(part)) return [];
      const isGone = view.isDown && BOXES[part].where === "on the heap";
      return [isGone ? unavailable(part, "Gone with the process") : draw(view)];
    };
    const server = view.server ? drawn("server", () => box(view, "server", view.server)) : [];
    const clients = view.clients?.length ? [div("senders", ...view.clients)] : [];
    const top = [...clients, ...server];
    const applied = Object.entries({ index: keyIndex, backend, leases: leaseHeap, watchers }).flatMap((each) =>
      drawn(...each),
    );
    const disk = view.disk ? drawn("disk", () => box(view, "disk", view.disk)) : [wal].filter(Boolean);
    const structures = applied.length ? [div(classes("applied-to", isApplied), ...applied)] : [];
    if (!has("raft_log")) return [div("unconnected", ...server, ...structures, ...disk)];
    return [
      ...(top.length ? top : [div("clients", "Clients")]),
      propose,
      ...drawn("raft_log", raftLog),
      div("junction", ...(applied.length ? [apply] : []), ...structures, disk.length ? div("to-wal", append) : ""),
      ...disk,
    ];
  }

  function showSelection(container) {
    const revision = container.dataset.selected;
    const places = new Set();
    for (const node of container.querySelectorAll("[data-revision]")) {
      const isSelected = node.dataset.revision === revision;
      node.ariaPressed = isSelected;
      if (isSelected) places.add(node.dataset.place);
    }
    const caption = container.querySelector(".selection");
    caption.classList.toggle("active", places.size > 0);
    caption.textContent = places.size
      ? `Revision ${revision}: ${[...places].join(", ")}`
      : "Select a revision to highlight all of its copies.";
  }

  function legend({ revision, compact_revision: compacted }) {
    const sample = (className, label) => span("", span(`sample ${className}`), label);
    const clock = `revision ${whole(revision)}${compacted ? `, compacted at ${whole(compacted)}` : ""}`;
    return div(
      "legend",
      element("span", { className: "selection", role: "status" }),
      sample("new", "just changed"),
      sample("ghost", "just removed"),
      span("revisions", clock),
    );
  }

  return (container, now, options = {}) => {
    const valueSizes = [
      ...(now.raft_log?.entries ?? []).map((entry) => entry.size_bytes),
      ...now.backend.records.map((record) => record.value_bytes ?? 0),
    ];
    const view = {
      scaleBytes: Math.max(1, ...Object.keys(BOXES).map((part) => bytesOf(now, part) ?? 0)),
      ...options,
      now,
      tileBytes: Math.max(TILE_BYTES_MIN, ...valueSizes),
    };
    container.classList.add("write-path");
    patchChildren(container, [...diagram(view), legend(now)]);
    if (options.select !== undefined) container.dataset.selected = options.select ?? "";
    container.onclick = ({ target }) => {
      const revision = target.closest("[data-revision]")?.dataset.revision;
      if (!revision) return;
      container.dataset.selected = revision === container.dataset.selected ? "" : revision;
      showSelection(container);
    };
    showSelection(container);
  };
})();
