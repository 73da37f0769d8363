// Sends actions to the explorer's server, and draws the state that it returns.
"use strict";

const POLL_MS = 300;
const DISCONNECTED = "miniet explore has stopped. Run it again, and open the URL that it prints.";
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
/** The error of the last action and of the last poll; empty after a success. */
const problems = { action: "", poll: "" };

// ---- requests

async function call(route, action) {
  // Under the page's no-referrer policy, some browsers would send "Origin: null".
  const options = action && { method: "POST", body: JSON.stringify(action), referrerPolicy: "same-origin" };
  return fetch(route, options)
    .then((response) => response.json())
    .catch(() => ({ error: DISCONNECTED }));
}

/** Show the error of a result from `source`, or clear that source's earlier error. */
function showProblem(source, { error }) {
  // Only polls report a lost connection, because only they notice when it is back.
  if (error === DISCONNECTED) problems[source] = source === "poll" ? error : "";
  else problems[source] = error ? `Error: ${error}.` : "";
  const text = problems.poll || problems.action;
  if (byId("problem").textContent !== text) byId("problem").textContent = text;
}

/**
 * Send an action, and show its result. If it succeeds, switch to `mode`, if any.
 * An action that `isFromUrl` adds no entry to the browser's history.
 */
function act(action, mode, { isFromUrl = false } = {}) {
  actionCount += 1;
  document.body.ariaBusy = true;
  lastRequest = lastRequest.then(async () => {
    let result = await call("action", action);
    if (result.question && confirm(result.question)) result = await call("action", { ...action, erase: "yes" });
    showProblem("action", result);
    const isDone = !result.error && !result.question;
    // An action that has failed can still have changed the server.
    if (!isDone) result = await call("state");
    actionCount -= 1;
    if (!result.error) {
      if (!isFromUrl) writeUrl("pushState", result, isDone ? { mode } : {});
      // Several presses of the browser's Back must not rewrite the entries that they pass.
      else if (!actionCount) writeUrl("replaceState", result);
      show(result);
      if (!result.traced) lastRequest = lastRequest.then(measure);
    }
    document.body.ariaBusy = actionCount > 0;
  });
}

async function poll() {
  const [result, hadFailed] = [await call("state"), problems.poll];
  showProblem("poll", result);
  if (result.error || (!hadFailed && JSON.stringify(result) === JSON.stringify(state))) return;
  if (!actionCount) writeUrl("replaceState", result);
  show(result);
}

/** Show the state on the screen in another mode. */
function switchMode(mode, method = "pushState") {
  if (!state) return;
  writeUrl(method, state, { mode });
  show(state);
}

function followUrl() {
  const { mode, action } = readUrl();
  if (action) act(action, mode, { isFromUrl: true });
  else switchMode(mode, "replaceState");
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
const isTuning = () => readUrl().mode === "settings";
const isGuided = () => readUrl().mode === "lesson" && state.position !== null;
/** Whether a step draws a simulated load in place of the server. Free play has no such picture. */
const isSimulated = (step) => Boolean(step?.projection) || step?.focus === "controls";

/** The step whose text is on the screen, if any. */
function lessonStep() {
  const step = lesson().steps[state.position - 1];
  return isTuning() || (!isGuided() && isSimulated(step)) ? undefined : step;
}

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
  const isNew = ["row", "change_count", "member"].some((name) => next[name] !== state?.[name]);
  const isOtherMember = isNew && next.row === state?.row;
  state = next;
  const mode = isGuided() ? "guided" : isTuning() ? "tuning" : "free";
  const isChange = isNew || !document.body.classList.contains(mode);
  const step = lessonStep();
  const has = (part) => shownParts()?.includes(part) ?? true;
  document.body.className = mode;
  Object.assign(byId("everything"), { ariaPressed: !isGuided(), disabled: state.position === null && !isTuning() });
  showDiagram(isNew && state.position !== null ? (step?.revision ?? null) : undefined);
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
  scrollHistory();
  if (!isOtherMember && (isNew || mode !== "free")) showFocus();
}

/** Draw RSS, and return the projection that has taken the diagram's place, if any. */
function showGraph(step, isSubject) {
  const hasControls = isTuning() || step?.focus === "controls";
  // A lesson's own projections have one scale, so that they can be compared.
  const highest = highestOf(lesson().steps.flatMap((each) => each.projection?.history ?? []));
  const projection = hasControls ? sliders.draw() : step?.projection && { ...step.projection, highest };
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
  if (!row || row.matches(":hover")) return;
  past.scrollTop += row.getBoundingClientRect().bottom - past.getBoundingClientRect().bottom + 6;
  // Scroll on to the start of a row, so that the heading covers no part of one.
  const edge = past.querySelector("th").getBoundingClientRect().bottom;
  const tops = [...byId("history").rows].map((each) => each.getBoundingClientRect().top - edge);
  past.scrollTop += tops.slice(0, row.sectionRowIndex + 1).find((top) => top > -1) ?? 0;
}

function showFocus() {
  if (state.position === null && !isTuning()) return;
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
  const earlier = element(
    "p",
    {},
    "This is an earlier moment. Your own changes are in ",
    element("a", { href: "#experiment" }, "the newest one"),
    ", to which actions apply.",
  );
  patchChildren(byId("notes"), [
    ...(state.is_earlier && state.has_own_changes && !isTuning() ? [earlier] : []),
    // A lesson's own text covers its steps.
    ...(isGuided() && !state.inspection.alarms.length ? [] : notes),
  ]);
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
      client.compact_revision ? element("strong", { className: "critical" }, "canceled by compaction") : "",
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

/** Whether the card is about the user's own experiment, and not about a step of the lesson. */
const isExperiment = () => state.position === null || (state.position > 0 && !lessonStep());

/** Go to the next or the previous step. Free play continues, unless it cannot draw that step. */
function move(action, position) {
  act({ action }, isSimulated(lesson().steps[position - 1]) ? "lesson" : undefined);
}

/** What the lesson's card shows now, and what its button does. */
function lessonCard() {
  const begin = (name) => () => act({ action: "lesson", lesson: name });
  const names = Object.keys(report.lessons);
  const { question, text, steps, title } = lesson();
  if (isTuning()) {
    const card = report.lessons[names[0]].steps.find((step) => step.focus === "controls");
    return { ...card, button: "Show the server again", press: () => switchMode("free") };
  }
  if (isExperiment()) {
    const help =
      "Point at an action to see which fields it uses. **Step** moves one put through the write path." +
      "\n\nTry a restart after some large puts, or a watch from an old revision. " +
      (state.has_processes
        ? "The selected member has buttons of its own."
        : "To pause, isolate or kill a member, begin with the lesson Followers or Crash.");
    const done = state.position ?? state.steps_done;
    const replay = { action: "lesson", lesson: state.lesson, step: `${done || ""}` };
    return {
      heading: "Your own experiment",
      text: help,
      button: done ? `Resume “${title}” at step ${done}` : `Start the lesson “${title}”`,
      press: () => (state.position === null ? act(replay, "lesson") : switchMode("lesson")),
    };
  }
  const card = lessonStep() ?? { heading: question, text };
  if (state.position < steps.length)
    return { ...card, button: steps[state.position].button, press: () => move("next", state.position + 1) };
  const following = names[names.indexOf(state.lesson) + 1];
  if (!following) return { ...card, button: "Back to the first lesson", press: begin(names[0]) };
  return { ...card, button: `Next lesson: ${report.lessons[following].title}`, press: begin(following) };
}

function showLesson() {
  const { heading, text, button, press } = lessonCard();
  const isInLesson = !isExperiment() && !isTuning();
  const dots = lesson().steps.map((_, index) => element("i", { className: index < state.position ? "done" : "" }));
  byId("progress").replaceChildren(...(isInLesson ? [element("span", {}, lesson().title), ...dots] : []));
  byId("explanation").replaceChildren(element("h1", {}, heading), ...paragraphs(text));
  byId("explanation").scrollTop = 0;
  // A press during an action would skip the step that the action is about to show.
  Object.assign(byId("next"), { textContent: button, onclick: () => actionCount || press() });
  Object.assign(byId("back"), {
    hidden: !isInLesson || !state.position,
    onclick: () => actionCount || move("back", state.position - 1),
  });
  const choices = Object.entries(report.lessons).map(([name, { title }], index) => ({
    label: `${index + 1}. ${title}`,
    isPressed: name === state.lesson && isInLesson,
    choose: () => act({ action: "lesson", lesson: name }, "lesson"),
  }));
  showChoices(byId("lessons"), choices);
}

byId("everything").onclick = () => switchMode(readUrl().mode === "free" ? "lesson" : "free");
byId("tune").onclick = () => switchMode(isTuning() ? "free" : "settings");

// A click changes what these buttons do, so the second click of a double-click is ignored.
for (const each of document.querySelectorAll(".masthead, #steps, #members")) {
  each.addEventListener("click", (event) => event.detail === 2 && event.stopPropagation(), { capture: true });
}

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
addEventListener("popstate", followUrl);
followUrl();
follow();
if (report.isTraced) followTracing();
