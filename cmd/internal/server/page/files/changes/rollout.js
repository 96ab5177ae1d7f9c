// The steps of the rollout in progress, or of the latest one.
import { element } from "../dom.js";
import { ago, capital, counted, duration, nanosecond, sentence } from "../format.js";
import { icon } from "../icons.js";
import { panel } from "../panel.js";
import { badge, bar, callout, faint, spoken, time } from "../widgets.js";

/** The icon for each state of a step. */
const stepIcons = { pending: "pending", running: "running", done: "good", skipped: "dropped", failed: "bad" };

/** Returns the panel for the reading of an overview that has a rollout. */
export function rolloutPanel(reading) {
  const { rollout, status } = reading.data;
  const title = rollout.state === "running" ? "Rollout" : "Latest rollout";
  return panel({ id: "rollout", title, reading, tools: outcome(rollout, status.raft) }, () => [
    progress(rollout),
    rollout.problems.map((problem) => callout("bad", sentence(problem))),
    element("ol", { class: "steps" }, rollout.steps.map(step)),
  ]);
}

function outcome({ state, problems }, raft) {
  if (state === "running") return raft.has_quorum ? badge("info", "In progress") : badge("warn", "Last known state");
  if (state === "superseded") return badge("faint", "Superseded");
  return problems.length > 0 ? badge("bad", "Ended with problems") : badge("good", "Done");
}

const elapsed = (nanoseconds) => duration(nanoseconds * nanosecond);

function progress(rollout) {
  const { run, revision, by, started, steps } = rollout;
  const done = steps.filter(({ state }) => state === "done").length;
  const skipped = steps.filter(({ state }) => state === "skipped").length;
  const needed = steps.length - skipped;
  const summary = element(
    "p",
    { class: "spread" },
    element(
      "span",
      {},
      `Revision ${revision} `,
      faint(`· run ${run}`, by && ` by ${by}`, ", started ", time(started, ago)),
    ),
    faint(`${done} of ${counted(needed, "step")} done in ${elapsed(rollout.elapsed_ns)}`),
  );
  return [summary, rollout.state === "running" && bar(done / needed)];
}

function step({ id, text, state, note, elapsed_ns: nanoseconds }) {
  const body = element(
    "div",
    {},
    element("p", {}, spoken(`${state}: `), capital(text)),
    note && element("p", { class: "faint small" }, note),
  );
  const took = nanoseconds > 0 && faint(elapsed(nanoseconds));
  const result = state === "skipped" ? faint("not needed") : took;
  return element("li", { class: state, "data-key": id }, icon(stepIcons[state]), body, result);
}
