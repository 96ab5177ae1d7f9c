// The cluster's current problems, with their remedies.
import { element } from "../dom.js";
import { icon } from "../icons.js";
import { panel } from "../panel.js";
import { code, list, nothing, remedyLine, spoken, time, toneOf } from "../widgets.js";

/** Returns the panel for the reading of the overview. */
export function conditionsPanel(reading) {
  return panel({ id: "conditions", title: "Conditions", reading }, ({ status }) => {
    return list("rows", (status.conditions ?? []).map(item)) || nothing("good", "No errors, warnings or notices.");
  });
}

function item(condition) {
  const { node, subject, severity, since, message, remedy, detail } = condition;
  const label = spoken(severity === "info" ? "notice: " : `${severity}: `);
  const tag = element("span", { class: "tag faint small" }, code(condition.code), since && [", since ", time(since)]);
  const body = element(
    "div",
    {},
    element("p", {}, label, node && `node ${node}: `, message, " ", tag),
    remedy && remedyLine(remedy),
    detail && element("details", {}, element("summary", {}, "Details"), detail),
  );
  return element("li", { "data-key": `${condition.code} ${node} ${subject}` }, icon(toneOf(severity)), body);
}
