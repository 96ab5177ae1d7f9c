// Charts of the history. The pointer or the arrow keys move a cursor, which is shared by all charts of a view.
import { classes, element, shape } from "../dom.js";
import { exactly, moment, second } from "../format.js";
import { redraw } from "../screen.js";
import { areaPath, gapPath, linePath } from "./paths.js";
import { TimeScale } from "./scale.js";
import { timeAfterKey } from "./slider.js";

/** The chart that the user is reading and the time in it, as {id, at}; undefined if there is none. */
let cursor;

function moveCursor(to) {
  cursor = to;
  redraw();
}

/**
 * Returns a chart.
 *
 * - history is the response of /activity/history.
 * - layers are its series, each with a name. They are stacked from the bottom, and a single one also gets a line.
 * - top is the highest value of the axis.
 * - format returns the text for a value, and formatAxis a shorter one.
 */
export function chart({ id, label, history, layers, top, format, formatAxis = format }) {
  const scale = new TimeScale(history.start, history.end);
  const step = history.step_seconds * second;
  const lastTime = scale.end - step;
  const at = Math.min(scale.clamp(cursor?.at ?? lastTime), lastTime);
  const index = Math.floor((at - scale.start) / step);
  const readout = {
    at: scale.start + index * step,
    values: layers.map(({ name, values }) => ({
      name,
      text: values[index] === null ? "no data" : format(values[index]),
    })),
    marks: history.marks.filter((mark) => Math.abs(scale.fractionOf(mark.at) - scale.fractionOf(at)) < markReach),
  };
  const attributes = {
    class: "plot",
    tabindex: 0,
    role: "slider",
    "aria-label": `${label} over time`,
    "aria-valuemin": scale.start,
    "aria-valuemax": scale.end,
    "aria-valuenow": readout.at,
    "aria-valuetext": describe(readout),
    onpointermove: (pointer) => moveCursor({ id, at: scale.timeUnder(pointer) }),
    onpointerleave: () => moveCursor(undefined),
    onblur: () => moveCursor(undefined),
    onkeydown: (key) => {
      const to = timeAfterKey(key, scale, at, step);
      if (to !== undefined) moveCursor({ id, at: to });
    },
  };
  const plot = element(
    "div",
    attributes,
    areas(layers, top),
    history.marks.map((mark) => element("span", { class: `mark ${mark.kind}`, style: scale.styleAt(mark.at) })),
    cursor && element("span", { class: "cursor", style: scale.styleAt(at) }),
    cursor?.id === id && tooltip(readout, scale),
  );
  const valueLabels = [top, top / 2, 0].map((value) => element("span", {}, formatAxis(value)));
  const valueAxis = element("div", { class: "value-labels", "aria-hidden": "true" }, valueLabels);
  return element("div", { id, class: "chart" }, valueAxis, plot, scale.labels(6));
}

/** How near the cursor must be to a mark to show its text, as a fraction of the width. */
const markReach = 0.015;

function areas(layers, top) {
  const { values } = layers[0];
  let lower = values.map(() => 0);
  const paths = layers.map((layer, i) => {
    const upper = layer.values.map((value, at) => (value === null ? null : lower[at] + value));
    const path = shape("path", { class: `area series-${i}`, d: areaPath(lower, upper, top) });
    lower = upper;
    return path;
  });
  const isSingle = layers.length === 1;
  const attributes = {
    class: classes(isSingle && "single"),
    viewBox: `0 0 ${values.length} 100`,
    preserveAspectRatio: "none",
    "aria-hidden": "true",
  };
  const gaps = shape("path", { class: "unsampled", d: gapPath(values) });
  const line = isSingle && shape("path", { class: "line", d: linePath(values, top) });
  return shape("svg", attributes, gaps, paths, line);
}

function describe({ at, values, marks }) {
  const parts = [moment(at), ...values.map(({ name, text }) => `${name}: ${text}`), ...marks.map(({ text }) => text)];
  return parts.join(", ");
}

function tooltip({ at, values, marks }, scale) {
  const row = ({ name, text }, i) => {
    return element("p", {}, swatch(`series-${i}`), name, element("span", { class: "bold" }, text));
  };
  const side = scale.fractionOf(at) > 0.5 ? "before" : "after";
  return element(
    "div",
    { class: `tooltip ${side}`, style: scale.styleAt(at) },
    element("p", { class: "faint" }, exactly(at)),
    values.map(row).reverse(), // in the order of the stack
    marks.map((mark) => element("p", {}, swatch(mark.kind), mark.text)),
  );
}

/** Returns the symbol of a series or of a kind of mark. */
export const swatch = (kind) => element("span", { class: `swatch ${kind}` });

/** Returns a legend. entries are [kind, ...text] as for swatch. */
export function legend(entries) {
  const item = ([kind, ...text]) => element("li", {}, swatch(kind), text);
  return entries.length > 0 && element("ul", { class: "legend" }, entries.map(item));
}

const markNames = { failover: "Failover", switchover: "Switchover", restore: "Restore", change: "Change" };

/** Returns the entries of a legend for the kinds of marks that a history has, and for its gaps. */
export function markEntries(history) {
  const entries = Object.entries(markNames).filter(([kind]) => history.marks.some((mark) => mark.kind === kind));
  const hasGaps = !history.empty && gapPath(history.active.values) !== "";
  return hasGaps ? [...entries, ["unsampled", "No data"]] : entries;
}
