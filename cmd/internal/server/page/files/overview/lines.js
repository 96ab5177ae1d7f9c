// The lines of the diagram. They depend on where the browser has placed the cards.
import { $, render, shape } from "../dom.js";
import { nodesOf } from "./picture.js";

/** Connects each standby to its upstream, and the endpoint to the node that serves it. */
export function drawLines(overview) {
  const card = (name) => $(`node-${name}`);
  const lines = nodesOf(overview).map(({ name, sync, details }) => {
    const kind = details.streams ? `streams ${sync}` : "broken";
    return line(card(details.upstream), card(name), kind);
  });
  const { endpoint, primary } = overview.status;
  const toEndpoint = line($("endpoint"), card(endpoint?.holder || primary), endpoint?.problem ? "broken" : "serves");
  render($("lines"), lines, toEndpoint);
}

/** Returns a line between two elements, or nothing if one of them is missing. */
function line(upper, lower, kind) {
  if (!upper || !lower) return undefined;
  const from = boxOf(upper);
  const to = boxOf(lower);
  // overview.css decides whether the cards of a row are side by side or in a list.
  const isInList = getComputedStyle(lower.parentElement).flexDirection === "column";
  const isIndented = to.left > from.left;
  return shape("path", { class: kind, d: isInList && isIndented ? elbow(from, to) : curve(from, to) });
}

/** Returns the edges and the center of an element, in the coordinates of the lines. */
function boxOf(target) {
  const origin = $("lines").getBoundingClientRect();
  const box = target.getBoundingClientRect();
  const left = box.left - origin.left;
  return { left, center: left + box.width / 2, top: box.top - origin.top, bottom: box.bottom - origin.top };
}

/** Returns a path from the bottom of one box to the top of another. */
function curve(from, to) {
  const middle = (from.bottom + to.top) / 2;
  return `M${from.center} ${from.bottom}C${from.center} ${middle} ${to.center} ${middle} ${to.center} ${to.top}`;
}

/** Returns a path from the bottom of one box to the left edge of another. */
function elbow(from, to) {
  const x = from.left + 12;
  const y = to.top + 24;
  return `M${x} ${from.bottom}V${y - 8}Q${x} ${y} ${x + 8} ${y}H${to.left}`;
}
