// The history of the cluster's load, which the charts of the Overview and of the Activity view show.
import { parameter } from "../address.js";
import { second } from "../format.js";
import { read, withQuery } from "../readings.js";
import { choice, placeholder } from "../widgets.js";

/** The values of the URL's parameter "range". */
const ranges = [
  { name: "15m", label: "15 min", period: "15m", every: 10 * second },
  { name: "hour", label: "1 hour", period: "1h", every: 15 * second },
  { name: "day", label: "24 hours", period: "24h", every: 60 * second },
];

const [quarterRange, hourRange] = ranges;

/** The range if the URL has none. It is set once, so that the charts do not change their scale by themselves. */
let defaultRange;

/** Chooses the default from the reading of an hour: a young cluster would fill only a small part of that. */
function chooseDefault({ data }) {
  if (!data) return;
  const older = data.active.values.slice(0, Math.floor(0.75 * data.active.values.length));
  defaultRange ??= older.some((value) => value !== null) ? hourRange : quarterRange;
}

const chosenRange = () => ranges.find(({ name }) => name === parameter("range")) ?? defaultRange ?? hourRange;

/** Returns the reading of the chosen range for a node, or for the primary of each moment if node is undefined. */
export function readHistory(node) {
  const { period, every } = chosenRange();
  const onResult = period === hourRange.period ? chooseDefault : undefined;
  return read(withQuery("activity/history", { period, node }), { every, timeout: 20 * second, onResult });
}

/** Returns the links that choose the range. */
export function rangeChoice() {
  const options = ranges.map(({ name, label }) => [name, label]);
  return choice({ label: "Time range", name: "range", options, current: chosenRange().name });
}

/** Returns what a panel shows in place of a chart whose history is empty. */
export function noSamples() {
  return placeholder("activity", "No samples in this range", "Samples are recorded while PostgreSQL runs.");
}
