// Manual changes on the nodes, and what the cluster has done about them.
import { element } from "../dom.js";
import { ago } from "../format.js";
import { panel } from "../panel.js";
import { badge, code, expandable, faint, list, nothing, scroller, time } from "../widgets.js";

const states = {
  reverted: { tone: "good", text: "reverted" },
  pending: { tone: "warn", text: "not reverted yet" },
  reported: { tone: "warn", text: "kept by policy" },
};

/** Returns the panel for the reading of the overview. */
export function driftPanel(reading) {
  return panel({ id: "drift", title: "Drift", reading }, ({ drift, status }) => {
    if (drift?.length > 0) return scroller("Manual changes", list("rows", drift.map(item).reverse()));
    if (!status.raft.has_quorum) return nothing("warn", "Without a quorum, manual changes are unknown.");
    return nothing("good", "No manual changes are in effect, and none were reverted recently.");
  });
}

const value = (text) => (text ? code(text) : "not set");

function item({ node, state, reverted_at: revertedAt, change }) {
  const { tone, text } = states[state];
  const verb = state === "reverted" ? " was " : " is ";
  const description = element(
    "div",
    {},
    expandable(code(change.name), verb, value(change.have), faint(" (spec: ", value(change.want), ")")),
    element("p", { class: "faint small" }, node && `On node ${node}: `, change.where),
  );
  const outcome = element("span", { class: "when" }, badge(tone, text), revertedAt && time(revertedAt, ago));
  return element("li", {}, description, outcome);
}
