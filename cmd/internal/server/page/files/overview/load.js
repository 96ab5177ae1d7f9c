// The charts of commits, lag and connections.
import { chart, legend, markEntries } from "../charts/chart.js";
import { noSamples, rangeChoice, readHistory } from "../charts/history.js";
import { roundBytesTop, roundTop } from "../charts/scale.js";
import { element } from "../dom.js";
import { bytes, compact, count, decimal } from "../format.js";
import { panel } from "../panel.js";
import { faint, missingNodes } from "../widgets.js";

// Each axis has a minimum height, so that the noise of an idle cluster does not look like a peak.
const charts = [
  {
    id: "chart-commits",
    label: "Commits per second",
    note: "including ramd's own",
    field: "commits",
    format: decimal,
    formatAxis: compact,
    topFor: (peak) => roundTop(Math.max(peak, 10)),
  },
  {
    id: "chart-lag",
    label: "Largest replay lag",
    field: "lag_bytes",
    format: bytes,
    topFor: (peak) => roundBytesTop(Math.max(peak, 64 * 1024)),
  },
  {
    id: "chart-connections",
    label: "Client connections",
    field: "connections",
    format: count,
    formatAxis: compact,
    topFor: (peak) => roundTop(Math.max(peak, 10)),
  },
];

/** Returns the panel. */
export function loadPanel() {
  return panel({ id: "load", title: "Load", reading: readHistory(), tools: rangeChoice() }, (history) => [
    history.empty ? noSamples() : charts.map((options) => titledChart(options, history)),
    legend(markEntries(history)),
    missingNodes(history.missing),
  ]);
}

function titledChart(options, history) {
  const { label, note, field, format, topFor } = options;
  const { values, latest, peak } = history[field];
  const hasValues = values.some((value) => value !== null);
  const title = element(
    "div",
    { class: "chart-title" },
    element("h3", {}, label),
    faint([note, hasValues && `peak ${format(peak)}`].filter(Boolean).join(" · ")),
    latest === null ? faint("no current value") : element("span", { class: "latest" }, format(latest)),
  );
  return element(
    "div",
    {},
    title,
    chart({ ...options, history, layers: [{ name: label, values }], top: topFor(peak) }),
  );
}
