// A plan: what a change does to the spec and to clients, and the steps that roll it out.
import { element } from "../dom.js";
import { capital, sentence } from "../format.js";
import { icon } from "../icons.js";
import { callout, code, faint, list, part, scroller } from "../widgets.js";
import { diff } from "./diff.js";

/** Returns the parts of a plan. */
export function planParts({ changes, effects, steps, blocked, warnings }) {
  // A long diff must not push the steps off the screen.
  const difference = changes?.length > 0 && scroller("Changes to the spec", diff(changes));
  return [
    blocked?.map(({ reason }) => callout("bad", sentence(reason))),
    part("Effects", list("effects", (effects ?? []).map(effect))),
    part("Changes to the spec", difference),
    part("Steps", steps?.length > 0 && element("ol", { class: "steps planned" }, steps.map(step))),
    warnings?.map((warning) => callout("warn", sentence(warning))),
  ];
}

/** Returns an item of a list of effects. */
export function effect({ text, detail, cleared }) {
  const description = element("p", {}, capital(text), detail && [" ", faint(`(${detail})`)]);
  return element("li", {}, icon(cleared ? "info" : "warn"), description);
}

/** Returns the statements of a plan that have details about what they destroy, or nothing if there are none. */
export function destructiveStatements(plan) {
  const statements = (plan?.steps ?? []).flatMap(({ sql }) => sql ?? []).filter(({ details }) => details?.length > 0);
  const item = ({ sql, details }) => {
    const lines = details.map((text) => element("p", {}, sentence(text)));
    return element("li", {}, icon("bad"), element("div", {}, code(sql), lines));
  };
  return list("effects", statements.map(item));
}

function step({ id, summary, reason, interrupts, destroys, waiting_for: waitingFor, details, sql }) {
  const note = (tone, text) => element("p", { class: `small ${tone}` }, text);
  const statement = (change) => [element("pre", {}, change.sql), change.details?.map((text) => note("faint", text))];
  const body = element(
    "div",
    {},
    element("p", {}, capital(summary), reason && faint(` · ${reason}`)),
    interrupts && note("warn", capital(interrupts)),
    destroys && note("bad", `Destroys ${destroys}`),
    waitingFor && note("faint", `Waits for ${waitingFor}`),
    details?.map((text) => note("faint", text)),
    sql?.map(statement),
  );
  return element("li", { "data-key": id }, body);
}
