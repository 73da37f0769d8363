// The report's data, and helpers for all other scripts.
"use strict";

const byId = (id) => document.getElementById(id);
const report = JSON.parse(byId("data").textContent);

/** Create an element. Children that are strings become text, never markup. */
function element(tag, properties = {}, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children);
  return node;
}

/** Format bytes like `miniet.common.units.size`. */
function size(bytes) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  while (unit < units.length - 1 && bytes >= (units[unit] === "MiB" ? 10000 : 1000)) {
    bytes /= 1024;
    unit += 1;
  }
  return `${bytes.toFixed(unit ? 1 : 0)} ${units[unit]}`;
}

const utc = (seconds) => new Date(seconds * 1000).toISOString().slice(0, 23).replace("T", " ");

function timeLabel(track, seconds) {
  return track.isRelative ? `${seconds.toFixed(track.lines.length ? 2 : 1)} s` : utc(seconds).slice(0, 19);
}

/** Give `node` the children of `model` by changing only what differs, so that focus,
 * scroll positions and selected text survive. */
function patch(node, model) {
  const wanted = [...model.childNodes];
  [...node.childNodes].slice(wanted.length).forEach((child) => child.remove());
  wanted.forEach((child, index) => {
    const present = node.childNodes[index];
    if (!present) node.append(child);
    else if (present.cloneNode().isEqualNode(child.cloneNode())) patch(present, child);
    else present.replaceWith(child);
  });
}

/** Show HTML that the server has escaped. */
const showHtml = (node, innerHTML) => patch(node, element("div", { innerHTML }));

/** Fill a group of buttons. Existing buttons are reused, so that focus survives. */
function showChoices(group, choices) {
  choices.forEach(({ label, isPressed, choose }, index) => {
    const button = group.children[index] ?? group.appendChild(element("button"));
    Object.assign(button, { textContent: label, onclick: choose, ariaPressed: isPressed });
  });
  [...group.children].slice(choices.length).forEach((button) => button.remove());
}

document.addEventListener("click", async ({ target }) => {
  if (!target.matches(".copy")) return;
  const command = target.previousElementSibling;
  try {
    await navigator.clipboard.writeText(command.textContent);
    target.textContent = "Copied";
  } catch {
    // Pages on plain HTTP have no clipboard access.
    getSelection().selectAllChildren(command);
    target.textContent = "Selected";
  }
  setTimeout(() => (target.textContent = "Copy"), 1500);
});
