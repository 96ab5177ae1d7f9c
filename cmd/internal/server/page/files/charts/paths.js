// SVG paths for series of values. The x coordinate is the index of a value, and the y coordinate is its percentage of
// the top of the axis, from 100 at zero to 0 at the top. A value of null was not measured, and leaves a gap.

/** Returns the indexes of each stretch of consecutive measured values. */
function stretches(values) {
  const found = [];
  values.forEach((value, i) => {
    if (value === null) return;
    const beginsStretch = i === 0 || values[i - 1] === null;
    if (beginsStretch) found.push([]);
    found.at(-1).push(i);
  });
  return found;
}

/** Returns the points of a stretch. A value covers a whole step, so even a single one has a width. */
function points(stretch, values, top) {
  const point = (x, i) => `${x} ${(100 - (100 * values[i]) / top).toFixed(2)}`;
  const first = stretch[0];
  const last = stretch.at(-1);
  return [point(first, first), ...stretch.map((i) => point(i + 0.5, i)), point(last + 1, last)];
}

/** Returns a line through the values. */
export function linePath(values, top) {
  const line = (stretch) => `M${points(stretch, values, top).join("L")}`;
  return stretches(values).map(line).join("");
}

/** Returns the area between two series that have the same gaps. */
export function areaPath(lower, upper, top) {
  const area = (stretch) => {
    const outline = [...points(stretch, upper, top), ...points(stretch, lower, top).reverse()];
    return `M${outline.join("L")}Z`;
  };
  return stretches(upper).map(area).join("");
}

/** Returns the full height of the chart wherever values were not measured. */
export function gapPath(values) {
  // The last value is usually missing only because its step has not ended.
  const isGap = (value, i) => value === null && i < values.length - 1;
  const marked = values.map((value, i) => (isGap(value, i) ? 0 : null));
  const rectangle = (stretch) => `M${stretch[0]} 0h${stretch.length}V100h-${stretch.length}Z`;
  return stretches(marked).map(rectangle).join("");
}
