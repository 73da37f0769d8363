// Sends actions to the explorer's server, and draws the state that it returns.
"use strict";

const POLL_MS = 300;
const DISCONNECTED = "miniet explore has stopped. Run it again, and open the URL that it prints.";
const EXPERIMENT = "#experiment";
const SETTINGS = "#settings";
const HEAP_PARTS = ["raft_log", "index", "leases", "watchers", "server"];
const ALARMS = {
  NOSPACE: "the backend reached its quota, and puts are rejected until you run etcdctl alarm disarm",
  CORRUPT: "the members’ data differs",
};
const PAUSES = { wal: "before the WAL", apply: "before it is applied", commit: "before the backend commits" };

/** The state on the screen. */
let state;
/** The last state whose traced sizes were up to date. */
let measured;
/** Requests run one after another, so that an old state never replaces a newer one. */
let lastRequest = Promise.resolve();
let actionCount = 0;
/** Whether the user has asked for all actions, boxes and figures. */
let isFreePlay = false;
/** Whether free play shows the large graph and its sliders in place of the diagram. */
let isTuning = false;

// ---- requests

async function call(route, action) {
  // Under the page's no-referrer policy, some browsers would send "Origin: null".
  const options = action && { method: "POST", body: JSON.stringify(action), referrerPolicy: "same-origin" };
  return fetch(route, options)
    .then((response) => response.json())
    .catch(() => ({ error: DISCONNECTED }));
}

function showProblem(message) {
  const text = message === "" || message === DISCONNECTED ? message : `Error: ${message}.`;
  if (byId("problem").textContent !== text) byId("problem").textContent = text;
}

function act(action) {
  actionCount += 1;
  isTuning = false;
  document.body.ariaBusy = true;
  lastRequest = lastRequest.then(async () => {
    const result = await call("action", action);
    showProblem(result.error ?? "");
    if (!result.error) show(result);
    actionCount -= 1;
    if (!result.error && !result.traced) lastRequest = lastRequest.then(measure);
    // Several presses of the browser's Back must not rewrite the entries that they pass.
    if (action.action !== "open" && action.row !== "") showUrl("pushState");
    else if (!actionCount) showUrl("replaceState");
    document.body.ariaBusy = actionCount > 0;
  });
}

async function poll() {
  const result = await call("state");
  if (result.error) showProblem(result.error);
  else if (JSON.stringify(result) !== JSON.stringify(state)) {
    show(result);
    if (!actionCount) showUrl("replaceState");
  }
}

// ---- a URL for each step, such as #raft-log/3

function showUrl(method) {
  if (!state) return;
  const place = state.position === null ? EXPERIMENT : `#${state.lesson}${state.position ? `/${state.position}` : ""}`;
  const hash = (isTuning ? SETTINGS : place) + (byId("controls").hidden ? "" : sliders.query());
  if (hash !== location.hash) history[method](null, "", hash);
}

function followUrl(url) {
  const [hash, query] = url.hash.split("?");
  if (!hash) return;
  const [lesson, step = ""] = hash.slice(1).split("/");
  if (hash === SETTINGS) {
    isFreePlay = isTuning = true;
    if (state) show(state);
  } else act(hash === EXPERIMENT ? { action: "show", row: "" } : { action: "open", lesson, step });
  // Last, because the sliders write the present place back into the URL.
  if (query) sliders.follow(query);
}

const pause = () => new Promise((resolve) => setTimeout(resolve, POLL_MS));

async function follow() {
  for (;;) {
    if (!document.hidden || !state) await (lastRequest = lastRequest.then(poll));
    await pause();
  }
}

/** Reading tracemalloc is slow, so it follows the drawing, and yields to the user's actions. */
async function measure() {
  if (!report.isTraced || actionCount || state.is_earlier) return;
  await call("traced");
  await poll();
  measured = state;
}

/** Measure changes that no action of the page has caused, once they have ended. */
async function followTracing() {
  for (;;) {
    const before = state;
    await pause();
    if (state === before && state !== measured)
      await (lastRequest = lastRequest.then(() => state === measured || measure()));
  }
}

// ---- drawing

const lesson = () => report.lessons[state.lesson];
const lessonStep = () => lesson().steps[state.position - 1];

const isGuided = () => !isFreePlay && state.position !== null;

/** The boxes that the lesson has introduced; undefined for all. */
function shownParts() {
  if (!isGuided()) return undefined;
  return (
    lesson()
      .steps.slice(0, state.position)
      .findLast((step) => step.boxes) ?? lesson()
  ).boxes.split(" ");
}

/** The structure that the lesson has explained last; in free play, all. */
function tracedParts() {
  if (!isGuided()) return Object.keys(TRACED_PARTS);
  const shown = shownParts().filter((part) => part in TRACED_PARTS);
  const steps = lesson().steps.slice(0, state.position);
  return state.position ? [steps.findLast(({ focus }) => shown.includes(focus))?.focus ?? shown[0] ?? "backend"] : [];
}

/** The row of the history that includes the shown moment. */
const shownRow = () => state.history.findLast(({ row }) => row <= state.row)?.row ?? state.row;

/** A button that sends `action`. Those of an earlier moment would act on the present. */
function actionButton(label, action) {
  return element(
    "button",
    { type: "button", name: "action", value: JSON.stringify(action), hidden: state.is_earlier },
    label,
  );
}

function show(next) {
  const isSwitch = document.body.classList.contains("tuning") !== isTuning;
  const isChange = isSwitch || ["row", "change_count", "member"].some((name) => next[name] !== state?.[name]);
  const isOtherMember = next.row === state?.row;
  state = next;
  const step = lessonStep();
  const has = (part) => shownParts()?.includes(part) ?? true;
  document.body.classList.toggle("guided", isGuided());
  document.body.classList.toggle("tuning", isTuning);
  Object.assign(byId("everything"), { ariaPressed: !isGuided(), disabled: state.position === null });
  showDiagram(isChange && state.position !== null ? (step?.revision ?? null) : undefined);
  const projection = showGraph(step, isGuided() && has("rss"));
  showSummary((!projection && step?.table) || []);
  const isReplaced = Boolean(projection) || (isGuided() && step?.focus === "table");
  byId("rss").hidden = !has("rss");
  byId("past").hidden = isReplaced;
  byId("diagram").hidden = isReplaced || (isGuided() && has("files"));
  drawMembers(byId("members"), state, step, isGuided() && has("files"));
  byId("members").hidden ||= isReplaced;
  // With the members above it, a diagram that includes the backend fills the stage.
  const isStageFull = isGuided() && state.has_processes && has("backend");
  byId(isStageFull ? "lesson" : "diagram").after(byId("traced"));
  drawTraced(byId("traced"), state, report.isTraced && !isReplaced ? tracedParts() : []);
  showNotes();
  showHistory();
  if (!isChange) return;
  showLesson();
  for (const button of byId("actions").querySelectorAll("button")) {
    button.disabled = state.is_put_paused && !["step", "reset"].includes(button.value);
  }
  byId("connect").querySelector("pre").textContent = `etcdctl --endpoints=${state.endpoints} put hello world`;
  if (isOtherMember) scrollHistory();
  else showFocus();
}

/** Draw RSS, and return the projection that has taken the diagram's place, if any. */
function showGraph(step, isSubject) {
  const hasControls = isTuning || step?.focus === "controls";
  // A lesson's own projections have one scale, so that they can be compared.
  const highest = highestOf(lesson().steps.flatMap((each) => each.projection?.history ?? []));
  const projection = hasControls ? sliders.projection() : step?.projection && { ...step.projection, highest };
  const isLarge = Boolean(projection) || isSubject;
  drawRss(byId("rss"), byId("projection"), { ...state, row: shownRow() }, { projection, isLarge, focus: step?.focus });
  document.body.classList.toggle("projected", Boolean(projection));
  byId("tune").ariaPressed = hasControls;
  byId("controls").hidden = !hasControls;
  byId("settings").hidden = !projection;
  const unbroken = (text, index) => (index % 2 ? element("span", {}, text) : new Text(text));
  patchChildren(byId("settings").querySelector("pre"), projection?.command.split(/(--\S+)/).map(unbroken) ?? []);
  return projection;
}

function showSummary([heading, ...rows]) {
  const row = (tag, cells) => element("tr", {}, ...cells.map((text) => element(tag, { className: "text" }, text)));
  byId("summary").hidden = !heading;
  byId("summary").classList.toggle("focus", Boolean(heading));
  patchChildren(
    byId("summary"),
    heading ? [element("table", {}, row("th", heading), ...rows.map((cells) => row("td", cells)))] : [],
  );
}

function scrollHistory() {
  const [past, row] = [byId("past"), byId("history").querySelector(".shown")];
  if (row && !row.matches(":hover"))
    past.scrollTop += row.getBoundingClientRect().bottom - past.getBoundingClientRect().bottom + 6;
}

function showFocus() {
  scrollHistory();
  if (state.position === null && !isTuning) return;
  const focus = [...document.querySelectorAll(".focus")].find((each) => each.offsetParent);
  // On a wide screen, RSS stays in view while the rest scrolls.
  if (!focus || focus === byId("rss")) scrollTo(0, 0);
  for (const each of [byId("projection"), focus]) each?.scrollIntoView({ block: "nearest" });
}

function showNotes() {
  const { name, state: condition } = state.members.find((member) => member.name === state.member);
  const note = (text, className = "") => element("p", { className }, text);
  const isBypassed = state.position === null && state.members.some((member) => member.progress && member.name === name);
  const notes = [
    ...(isBypassed && state.rss ? [note(`Actions go to the majority’s leader, and not to ${name}.`)] : []),
    ...(state.is_earlier && state.position === null
      ? [note("This is an earlier moment. Actions apply to the newest one.")]
      : []),
    ...state.inspection.alarms.map((alarm) =>
      note(`The ${alarm} alarm is active: ${ALARMS[alarm] ?? "writes may be rejected"}.`, "critical"),
    ),
    ...(state.rss
      ? state.inspection.notes.map((text) => note(text))
      : [
          note(
            condition === "starting"
              ? `${name} is waiting for a quorum. The diagram shows what it loads from its files.`
              : `${name} is down.`,
          ),
        ]),
  ];
  // A lesson's own text covers its steps.
  patchChildren(byId("notes"), isGuided() && !state.inspection.alarms.length ? [] : notes);
}

function showDiagram(select) {
  const largest = ({ sizes }) => Math.max(sizes.in_use + sizes.free, ...HEAP_PARTS.map((part) => sizes[part]));
  const paused = state.paused_at && `A put is paused ${PAUSES[state.paused_at]}`;
  const hasEncodedEvents = state.rss?.parts.server > state.response_bytes;
  const figures = [
    state.response_bytes_max && `peak ${size(state.response_bytes_max)}`,
    state.rss?.parts.server &&
      `in etcd ≈ ${size(state.rss.parts.server)}${hasEncodedEvents ? ", with events encoded ahead" : ""}`,
  ];
  const { etcd_files: files, state: condition } = state.members.find((member) => member.name === state.member);
  drawWritePath(byId("diagram"), state.inspection, {
    parts: shownParts(),
    isDown: condition === "down",
    wasDown: state.previous?.state === "down",
    clients: state.put_clients.map(putClient),
    disk: dataDirectory(state.inspection, files),
    previous: state.previous?.inspection,
    scaleBytes: Math.max(2 ** 20, ...state.history.map(largest)),
    focus: lessonStep()?.focus,
    select,
    traced: Object.fromEntries(Object.entries(state.traced ?? {}).map(([name, { bytes }]) => [name, bytes])),
    mappedRange: state.rss?.mapped_range,
    server: {
      bytes: state.response_bytes,
      previousBytes: state.previous?.response_bytes,
      summary: paused || "Large responses stay here until their clients have read them",
      footer: figures.filter(Boolean).join(" · "),
      children: connections(),
    },
  });
}

/** The client of a stepped put, and what it was told. */
function putClient({ key, outcome }) {
  const className = { OK: "good", waiting: "" }[outcome] ?? "critical";
  const request = element("span", { className: "key-text" }, `Client: put ${key}`);
  return element("div", { className: "connection" }, request, element("strong", { className }, outcome));
}

function connections() {
  const connection = (...children) => element("div", { className: "connection" }, ...children);
  const note = (text) => element("span", { className: "omitted" }, text);
  const all = state.watch_clients.map((client) => {
    const watcher = `${client.number}`;
    const received = `${client.event_count} received${client.last_event && `, last ${client.last_event}`}`;
    return connection(
      element("strong", {}, `Watch client ${watcher}`),
      element("bdi", { className: "key-text" }, client.key),
      client.is_stalled ? element("strong", { className: "critical" }, "stalled") : "",
      client.compact_revision ? element("strong", { className: "critical" }, "cancelled by compaction") : "",
      note(received),
      client.is_stalled ? actionButton("Read 10", { action: "resume", watcher, count: "10" }) : "",
      client.is_stalled
        ? actionButton("Resume", { action: "resume", watcher })
        : actionButton("Stall", { action: "stall", watcher }),
      actionButton("Close", { action: "close", watcher }),
    );
  });
  if (state.unread_range_count) {
    const response = () => element("span", { className: "response" }, "unread response");
    const sent = state.response_bytes ? "" : note("small enough to have left the server");
    const responses = Array.from({ length: state.unread_range_count }, response);
    all.push(
      connection(element("strong", {}, "Slow ranges"), ...responses, sent, actionButton("Read", { action: "read" })),
    );
  }
  return all.length ? [element("div", { className: "connections" }, ...all)] : [];
}

function showHistory() {
  const rows = state.history.map(({ row, text, points }) => {
    const value = JSON.stringify({ action: "show", row: `${row}` });
    return element(
      "tr",
      { className: row === shownRow() ? "shown" : "" },
      element("td", { className: "text" }, element("button", { type: "button", name: "action", value }, text)),
      element("td", {}, `${points.filter((point) => point.is_collection).length}`),
      element("td", {}, points.length ? rssSize(rssOf(points.at(-1))) : "–"),
    );
  });
  patchChildren(byId("history"), rows);
}

/** Turn a lesson's text, with its `code` and **emphasis**, into paragraphs. */
function paragraphs(text) {
  const inline = (part) => {
    if (part.startsWith("`")) return element("code", {}, part.slice(1, -1));
    return part.startsWith("**") ? element("strong", {}, part.slice(2, -2)) : part;
  };
  const unbroken = text.replace(/(?<=\d) (?=([KMG]i?B|m?s)\b)/g, "\u00a0");
  return unbroken.split("\n\n").map((each) => element("p", {}, ...each.split(/(`.+?`|\*\*.+?\*\*)/).map(inline)));
}

/** What the lesson's card shows now, and what its button does. */
function lessonCard() {
  const begin = (name) => ({ action: "lesson", lesson: name });
  const names = Object.keys(report.lessons);
  const { question, text, steps, title } = lesson();
  if (isTuning) {
    const card = report.lessons[names[0]].steps.find((step) => step.focus === "controls");
    return { ...card, button: "Show the server again", action: { action: "select", member: state.member } };
  }
  if (state.position === null) {
    const help =
      "Point at an action to see which fields it uses. **Step** moves one put through the write path." +
      "\n\nTry a restart after some large puts, or a watch from an old revision. " +
      (state.has_processes
        ? "The selected member has buttons of its own."
        : "To pause, isolate or kill a member, begin with the lesson Followers or Crash.");
    const done = state.steps_done;
    const button = done ? `Resume “${title}” at step ${done}` : `Start the lesson “${title}”`;
    return {
      heading: "Your own experiment",
      text: help,
      button,
      action: { ...begin(state.lesson), step: `${done || ""}` },
    };
  }
  const card = lessonStep() ?? { heading: question, text };
  if (state.position < steps.length)
    return { ...card, button: steps[state.position].button, action: { action: "next" } };
  const following = names[names.indexOf(state.lesson) + 1];
  if (!following) return { ...card, button: "Back to the first lesson", action: begin(names[0]) };
  return { ...card, button: `Next lesson: ${report.lessons[following].title}`, action: begin(following) };
}

function showLesson() {
  const { heading, text, button, action } = lessonCard();
  const dots = lesson().steps.map((_, index) => element("i", { className: index < state.position ? "done" : "" }));
  byId("progress").replaceChildren(...(state.position === null ? [] : [element("span", {}, lesson().title), ...dots]));
  byId("explanation").replaceChildren(element("h1", {}, heading), ...paragraphs(text));
  byId("explanation").scrollTop = 0;
  // A double click must not skip a step.
  Object.assign(byId("next"), { textContent: button, onclick: () => actionCount || act(action) });
  Object.assign(byId("back"), {
    hidden: !state.position || isTuning,
    onclick: () => actionCount || act({ action: "back" }),
  });
  const choices = Object.entries(report.lessons).map(([name, { title }], index) => ({
    label: `${index + 1}. ${title}`,
    isPressed: name === state.lesson && state.position !== null,
    choose: () => {
      isFreePlay = false;
      act({ action: "lesson", lesson: name });
    },
  }));
  showChoices(byId("lessons"), choices);
}

byId("everything").onclick = () => {
  [isFreePlay, isTuning] = [!isFreePlay, false];
  show(state);
  showUrl("replaceState");
  scrollHistory();
};

byId("tune").onclick = () => {
  isTuning = !isTuning;
  show(state);
  showUrl("pushState");
  showFocus();
};

// ---- the form

const fieldsOf = (button) => button?.dataset.fields.split(" ") ?? [];

function markFields({ target }) {
  const used = fieldsOf(target.closest("button"));
  for (const input of byId("actions").querySelectorAll("input")) {
    input.parentElement.classList.toggle("used", used.includes(input.name));
  }
}

for (const type of ["pointerover", "pointerleave", "focusin"]) byId("actions").addEventListener(type, markFields);

byId("actions").onsubmit = (event) => {
  event.preventDefault();
  const used = fieldsOf(event.submitter);
  const fields = [...new FormData(event.target)].filter(([name]) => used.includes(name));
  act({ action: event.submitter.value, ...Object.fromEntries(fields) });
};

// By default, Enter would press Put, whatever the field.
byId("actions").addEventListener("keydown", (event) => {
  if (event.key !== "Enter" || event.isComposing || !event.target.matches("input")) return;
  event.preventDefault();
  const buttons = [...byId("actions").querySelectorAll("button:enabled")];
  if (event.target.name === "seconds") buttons.reverse(); // Advance clock, not Lease
  buttons.find((button) => fieldsOf(button).includes(event.target.name))?.click();
});

document.addEventListener("click", ({ target }) => {
  const button = target.closest("#history tr")?.querySelector("button") ?? target;
  if (button.name === "action") act(JSON.parse(button.value));
});

history.scrollRestoration = "manual";
addEventListener("hashchange", ({ newURL }) => followUrl(new URL(newURL)));
followUrl(location);
follow();
if (report.isTraced) followTracing();
