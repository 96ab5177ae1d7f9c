// The chart of active sessions, stacked by wait event.
import { chart, legend, markEntries } from "../charts/chart.js";
import { noSamples, rangeChoice, readHistory } from "../charts/history.js";
import { roundTop } from "../charts/scale.js";
import { decimal, share } from "../format.js";
import { panel } from "../panel.js";
import { faint, missingNodes } from "../widgets.js";

/** Returns the panel for a node, or for the primary if node is undefined. */
export function sessionsPanel(node) {
  const options = { id: "sessions", title: "Active sessions", reading: readHistory(node), tools: rangeChoice() };
  return panel(options, (history) => [history.empty ? noSamples() : stack(history), missingNodes(history.missing)]);
}

function stack(history) {
  const { active, waits } = history;
  // An idle server has no wait events, and its line at zero shows that it was sampled.
  const layers = waits.length > 0 ? waits : [{ name: "Active sessions", values: active.values }];
  const top = roundTop(Math.max(1.1 * active.peak, 1));
  const entries = waits.map((wait, i) => [`series-${i}`, wait.name, faint(share(wait.share))]);
  return [
    chart({ id: "chart-sessions", label: "Active sessions", history, layers, top, format: decimal }),
    legend([...entries, ...markEntries(history)]),
  ];
}
