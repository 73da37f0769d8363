// Draws the members of a cluster: their logs side by side, roles and positions.
"use strict";

/** Draw the state's members. It needs `actionButton` and `isGuided` of explore.js. */
const drawMembers = (() => {
  const COLUMNS_MAX = 30;
  const LARGE_BYTES = 64 * 1024;

  const span = (className, ...children) => element("span", { className }, ...children);
  const div = (className, ...children) => element("div", { className }, ...children);
  const entries = (count) => `${count} ${count === 1 ? "entry" : "entries"}`;

  function cell(member, index) {
    const log = member.raft_log;
    const draw = (className, title) =>
      element("span", { className: `cell ${className}`, title: `Entry ${index}: ${title}` }, `${index}`);
    if (index < log.first_index) return span("cell");
    if (index <= log.last_index) {
      const entry = log.entries.find((each) => each.index === index);
      return draw(
        entry?.size_bytes >= LARGE_BYTES ? "held large" : "held",
        entry ? `${entry.kind}, ${size(entry.size_bytes)}` : "in memory",
      );
    }
    if (index > member.leader_last_index) return span("cell");
    return index < member.leader_first_index
      ? draw("missing lost", "missing, and dropped by the leader")
      : draw("missing", "missing");
  }

  /** The member's position as the leader knows it. */
  function standing({ progress, leader_first_index: first, leader_last_index: last, snapshots_received: snapshots }) {
    const received = snapshots
      ? [
          " · ",
          element(
            "strong",
            { className: "critical" },
            `received the whole backend${snapshots > 1 ? ` ${snapshots} times` : ""}`,
          ),
        ]
      : [];
    if (!progress) return received.slice(1);
    const behind = last - progress.match_index;
    const known = behind ? `${entries(behind)} behind` : "up to date";
    const position = progress.match_index ? known : "has not responded to this leader";
    const need = progress.state === "snapshot" ? "is being sent the whole backend" : "needs the whole backend";
    const isLost = (progress.match_index ? progress.match_index + 1 : progress.next_index) < first;
    return [position, ...(isLost ? [" · ", element("strong", { className: "critical" }, need)] : []), ...received];
  }

  function faults({ name, state: condition, is_isolated: isIsolated }, hasPeers) {
    const button = (label, action) => actionButton(label, { action, member: name });
    if (condition === "down") return [button("Start", "start")];
    if (!hasPeers || condition === "starting") return [button("Kill", "kill")];
    if (condition === "paused") return [button("Resume", "unpause"), button("Kill", "kill")];
    return [
      button("Defragment", "defragment"),
      button("Pause", "pause"),
      isIsolated ? button("Reconnect", "reconnect") : button("Isolate", "isolate"),
      button("Kill", "kill"),
    ];
  }

  /** A bar as long as the member's backend, of which the part in use is filled. */
  function file({ etcd_files: { reported_bytes: bytes, in_use_bytes: used } }, members) {
    const bar = div("file", span("", `${size(used)} in use`));
    bar.dataset.part = "backend";
    bar.style.setProperty("--share", `${(100 * used) / bytes}%`);
    bar.style.width = `${(100 * bytes) / Math.max(...members.map((each) => each.etcd_files.reported_bytes))}%`;
    return div("", element("strong", { className: "db" }, `real etcd’s DB SIZE ≈ ${size(bytes)}`), bar);
  }

  function row(state, member, indexes, hasFiles) {
    const { name, raft_log: log } = member;
    const isSelected = name === state.member;
    const hasPeers = state.members.length > 1;
    const conditions = [member.state !== "running" && member.state, member.is_isolated && "isolated"].filter(Boolean);
    const role = span(
      "role",
      log.role && element(log.role === "leader" ? "strong" : "span", {}, log.role),
      log.role && `, term ${log.term} `,
    );
    role.append(element("strong", { className: "critical" }, conditions.join(", ")));
    const select = JSON.stringify({ action: "select", member: name });
    const label = hasPeers
      ? element("button", { type: "button", name: "action", value: select, ariaPressed: isSelected }, name)
      : element("strong", {}, name);
    const identity = div("identity", label, role);
    const db =
      hasPeers && log.role && !isGuided()
        ? element(
            "strong",
            { className: "db" },
            `real etcd’s endpoint status ≈ ${size(member.etcd_files.reported_bytes)}`,
          )
        : "";
    const controls = div(
      "standing",
      span("", ...standing(member)),
      ...(isSelected ? faults(member, hasPeers) : []),
      db,
    );
    if (!hasPeers) return div("member alone", identity, controls);
    if (hasFiles) return div("member files", identity, file(member, state.members));
    const isDown = !log.role;
    const node = div(
      "member",
      identity,
      element("strong", { title: "The raft log’s size" }, isDown ? "" : size(log.size.miniet_bytes)),
      div("log", ...(isDown ? [] : indexes.map((index) => cell(member, index)))),
      controls,
    );
    node.dataset.part = "raft_log";
    return node;
  }

  return (container, state, step, hasFiles) => {
    container.hidden = !state.has_processes;
    container.classList.toggle("focus", step?.focus === "members");
    const logs = state.members.map((member) => member.raft_log);
    const last = Math.max(...logs.map((log) => log.last_index));
    const first = Math.max(Math.min(...logs.map((log) => log.first_index)), last - COLUMNS_MAX + 1);
    const indexes = Array.from({ length: last - first + 1 }, (_, position) => first + position);
    patchChildren(
      container,
      state.has_processes ? state.members.map((member) => row(state, member, indexes, hasFiles)) : [],
    );
  };
})();
