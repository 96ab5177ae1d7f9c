// The axes of charts.
import { element } from "../dom.js";
import { clock, date, day, hour, millis, minute, percent, second, zoneOffset } from "../format.js";

/** The distances between two labels of a time axis, from which the smallest that fits is used. */
const tickSteps = [
  ...[1, 2, 5, 10, 15, 30].map((n) => n * minute),
  ...[1, 2, 3, 4, 6, 12].map((n) => n * hour),
  ...[1, 2, 4, 7, 14, 30, 90, 180, 365].map((n) => n * day),
];

/** Maps the times from start to end onto the width of a chart. Its results are in Unix milliseconds. */
export class TimeScale {
  constructor(start, end) {
    this.start = millis(start);
    this.end = millis(end);
    this.length = Math.max(this.end - this.start, second);
  }

  /** Returns the position of a time: 0 for the start, and 1 for the end. */
  fractionOf(time) {
    return (millis(time) - this.start) / this.length;
  }

  includes(time) {
    return millis(time) >= this.start && millis(time) <= this.end;
  }

  /** Returns the nearest time that is on the axis. */
  clamp(time) {
    return Math.min(Math.max(millis(time), this.start), this.end);
  }

  /** Returns the style that places an element at a time. */
  styleAt(time) {
    return { left: percent(this.fractionOf(time)) };
  }

  /** Returns the time under the pointer, for an event whose handler is on the element that spans the axis. */
  timeUnder(pointer) {
    const box = pointer.currentTarget.getBoundingClientRect();
    return this.clamp(this.start + (this.length * (pointer.clientX - box.left)) / box.width);
  }

  /** Returns a row of at most maxCount labels, at round times of the browser's time zone. */
  labels(maxCount) {
    const step = tickSteps.find((length) => this.length / length <= maxCount) ?? tickSteps.at(-1);
    const zone = zoneOffset(this.start);
    const last = this.end - 0.035 * this.length; // a later label would stick out
    const labels = [];
    for (let local = Math.ceil((this.start + zone) / step) * step; local - zone <= last; local += step) {
      const at = local - zoneOffset(local - zone); // daylight saving time may begin or end on the axis
      const isMidnight = local % day === 0;
      labels.push(element("span", { style: this.styleAt(at) }, isMidnight ? date(at) : clock(at)));
    }
    return element("div", { class: "time-labels", "aria-hidden": "true" }, labels);
  }
}

/** Returns a round number for the top of a value axis. It is at least peak, and its half is round too. */
export function roundTop(peak) {
  const magnitude = 10 ** Math.floor(Math.log10(peak));
  return magnitude * [1, 1.2, 1.6, 2, 3, 4, 6, 8, 10].find((factor) => factor * magnitude >= peak);
}

/** Is like roundTop for a size in bytes. */
export const roundBytesTop = (peak) => 2 ** Math.ceil(Math.log2(peak));
