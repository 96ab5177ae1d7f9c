// The time axis of a repository. It is a slider, with which the user chooses the moment to restore.
import { parameter } from "../address.js";
import { legend } from "../charts/chart.js";
import { TimeScale } from "../charts/scale.js";
import { timeAfterKey } from "../charts/slider.js";
import { classes, element } from "../dom.js";
import { day, exactly, hour, millis, percent, second } from "../format.js";
import { redraw } from "../screen.js";
import { choice } from "../widgets.js";
import { choose, chooseTime, chosenTime } from "./target.js";

/** The values of the URL's parameter "span". */
const spans = [
  { name: "hour", label: "1 hour", length: hour },
  { name: "day", label: "24 hours", length: day },
  { name: "week", label: "7 days", length: 7 * day },
  { name: "all", label: "All" },
];

const chosenSpan = () => spans.find(({ name }) => name === parameter("span")) ?? spans.at(-1);

/** Returns the links that choose how far back the axis reaches. */
export function spanChoice() {
  const options = spans.map(({ name, label }) => [name, label]);
  return choice({ label: "Time range", name: "span", options, current: chosenSpan().name });
}

/** The time that a click would choose; undefined unless the pointer is over the axis. */
let pointedAt;

function pointAt(time) {
  pointedAt = time;
  redraw();
}

function scaleOf(repository, now) {
  const end = millis(now);
  const oldest = millis(repository.backups[0].started);
  // The margin shows that nothing before the oldest backup can be restored.
  const length = chosenSpan().length ?? 1.04 * (end - oldest);
  return new TimeScale(end - length, end);
}

/** Returns the axis of a repository that has backups. now is its right end. */
export function axis(repository, now) {
  const scale = scaleOf(repository, now);
  const chosen = chosenTime(repository);
  const position = scale.clamp(chosen ?? scale.end);
  const attributes = {
    id: "axis",
    tabindex: 0,
    role: "slider",
    "aria-label": "Moment to restore",
    "aria-valuemin": scale.start,
    "aria-valuemax": scale.end,
    "aria-valuenow": position,
    "aria-valuetext": chosen === undefined ? "none chosen" : exactly(chosen),
    onclick: (pointer) => chooseTime(scale.timeUnder(pointer)),
    onpointermove: (pointer) => {
      const isDragging = pointer.buttons === 1;
      if (isDragging) chooseTime(scale.timeUnder(pointer));
      pointAt(isDragging ? undefined : scale.timeUnder(pointer));
    },
    onpointerleave: () => pointAt(undefined),
    onkeydown: (key) => {
      const to = timeAfterKey(key, scale, position, Math.max(scale.length / 200, second));
      if (to !== undefined) chooseTime(to);
    },
  };
  const rows = lanes(repository, scale);
  const names = rows.map(([name]) => element("span", {}, name));
  const slider = element(
    "div",
    attributes,
    rows.map(([, items]) => element("div", { class: "lane" }, items)),
    pointedAt !== undefined && handle(scale, pointedAt, "pointed"),
    chosen !== undefined && scale.includes(chosen) && handle(scale, chosen, "chosen"),
  );
  const laneNames = element("div", { class: "lane-names", "aria-hidden": "true" }, names);
  return [element("div", { class: "timeline" }, laneNames, slider, scale.labels(8)), legend(symbols)];
}

const symbols = [
  ["period", "Restorable"],
  ["gap", "Gap"],
  ["backup", "Backup"],
  ["verified", "Verified"],
  ["unverified", "Verification failed"],
  ["point", "Restore point"],
];

/** Returns the rows of the axis as [name, elements]. */
function lanes({ periods, gaps, backups, points }, scale) {
  const periodBand = (period) => band(scale, period, "period", `Timeline ${period.timeline}`);
  const gapBand = (gap) => band(scale, gap, "gap", gap.reason);
  const backupMarker = ({ id, finished, tone }) => {
    return marker(scale, finished, classes("backup", tone), `Backup ${id}`, { backup: id });
  };
  const verificationMarker = ({ id, verification }) => {
    if (!verification) return undefined;
    const [kind, outcome] = verification.ok ? ["verified", "succeeded"] : ["unverified", "failed"];
    return marker(scale, verification.at, kind, `The verification of ${id} ${outcome}`, { backup: id });
  };
  const pointMarker = ({ name, at }) => marker(scale, at, "point", `Restore point ${name}`, { point: name });
  return [
    ["Restorable", [periods.map(periodBand), gaps.map(gapBand)]],
    ["Backups", backups.map(backupMarker)],
    ["Verifications", backups.map(verificationMarker)],
    ["Restore points", points.map(pointMarker)],
  ];
}

function band(scale, { since, until }, kind, text) {
  if (millis(until) < scale.start) return undefined;
  const [from, to] = [since, until].map((time) => scale.fractionOf(scale.clamp(time)));
  const style = { left: percent(from), width: percent(to - from) };
  return element("span", { class: `band ${kind}`, style, title: `${exactly(since)} to ${exactly(until)}\n${text}` });
}

/** Returns a symbol that chooses a target. With the keyboard, the list has a link for the same target. */
function marker(scale, at, kind, text, target) {
  if (!scale.includes(at)) return undefined;
  const onclick = (click) => {
    click.stopPropagation();
    choose(target);
  };
  return element("span", {
    class: `swatch ${kind}`,
    style: scale.styleAt(at),
    title: `${exactly(at)}\n${text}`,
    onclick,
  });
}

function handle(scale, at, kind) {
  // Shifting the label by its own position keeps it within the axis at both ends.
  const style = { translate: `-${percent(scale.fractionOf(at))}` };
  return element(
    "span",
    { class: `handle ${kind}`, style: scale.styleAt(at) },
    element("span", { style }, exactly(at)),
  );
}
