// The list of the latest events.
import { element } from "../dom.js";
import { events } from "../events.js";
import { panel } from "../panel.js";
import { badge, faint, list, nothing, scroller, time, toneOf } from "../widgets.js";

/** Returns the panel. The events are as old as the reading of the overview, which uses the same node. */
export function eventsPanel(reading) {
  const tools = !reading.data.status.raft.has_quorum && badge("warn", "Not updated without a quorum");
  return panel({ id: "events", title: "Events", reading, tools }, () => {
    if (events.length === 0) return nothing("clock", "No events have been received.");
    return scroller("Latest events", list("rows", events.map(item)));
  });
}

function item({ seq, at, severity, message, reason }) {
  const label = severity !== "info" && element("span", { class: `bold ${toneOf(severity)}` }, `${severity}: `);
  const text = element("p", {}, label, message, reason && faint(` · ${reason}`));
  return element("li", { "data-key": seq }, time(at), text);
}
