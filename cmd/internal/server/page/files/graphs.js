// The graphs of the last hour. Their coordinates are seconds and percent of the peak.
import { $, show } from "./text.js";

const hour = 3600;
const maxGap = 30; // seconds between two samples that a line connects

// The page keeps the samples that it has seen, because a new Raft leader lacks those of the previous one.
const seen = new Map(); // by Unix time

function bytes(count) {
  const units = ["B", "kB", "MB", "GB", "TB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(count, 1)) / 10), units.length - 1);
  const value = count / 1024 ** power;
  return `${value.toFixed(power > 0 && value < 10 ? 1 : 0)} ${units[power]}`;
}

// drawGraph plots one field of the samples. A negative value is unknown, and leaves a gap.
function drawGraph(place, field, format, now) {
  const points = [...seen].map(([at, sample]) => [at, sample[field]]).sort(([a], [b]) => a - b);
  const peak = Math.max(0, ...points.map(([, value]) => value));
  let path = "";
  let previous = -Infinity;
  for (const [at, value] of points) {
    if (value < 0) {
      previous = -Infinity;
      continue;
    }
    const position = `${at - now + hour} ${100 - (100 * value) / (peak || 1)}`;
    path += at - previous > maxGap ? `M${position}h0` : `L${position}`; // h0 makes a single sample visible
    previous = at;
  }
  place.querySelector("path").setAttribute("d", path);
  const latest = points.at(-1)?.[1] ?? -1;
  show(place.querySelector(".value"), latest < 0 ? "-" : format(latest));
  show(place.querySelector(".peak"), path ? `peak ${format(peak)}` : "no data yet");
}

// drawGraphs adds samples to the graphs. The latest one is "now", because the browser's clock may be wrong.
export function drawGraphs(samples) {
  for (const sample of samples) seen.set(Date.parse(sample.at) / 1000, sample);
  const now = Math.max(...seen.keys());
  for (const at of seen.keys()) if (now - at > hour) seen.delete(at);
  drawGraph($("commits"), "commits", (rate) => Math.round(rate).toLocaleString(), now);
  drawGraph($("lag"), "lag_bytes", bytes, now);
}
