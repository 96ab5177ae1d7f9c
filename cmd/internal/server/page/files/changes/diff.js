// The difference between two specs, as colored lines.
import { element } from "../dom.js";
import { badge, spoken } from "../widgets.js";

const actions = {
  create: { tone: "good", text: "added" },
  update: { tone: "warn", text: "changed" },
  destroy: { tone: "bad", text: "removed" },
};

/** Returns the changes of a plan or of a revision, or nothing if there are none. */
export function diff(changes) {
  return changes?.length > 0 && element("div", { class: "diff" }, changes.map(changedObject));
}

function changedObject({ action, object, drift, destroys, attributes }) {
  const { tone, text } = actions[action];
  const title = element(
    "p",
    { class: "object" },
    element("code", { class: "bold" }, object),
    badge(tone, text),
    drift && badge("faint", "changed manually"),
    destroys && element("span", { class: "bad" }, `destroys ${destroys}`),
  );
  return [title, attributes?.map(changedAttribute)];
}

function changedAttribute(attribute) {
  const { action, name, forces, derived } = attribute;
  const notes = [
    derived && badge("faint", "derived"),
    forces && badge(forces === "restart" ? "warn" : "faint", forces),
  ];
  if (action === "create") return line("added", name, attribute.new, notes);
  if (action === "destroy") return line("removed", name, attribute.old, notes);
  return [line("removed", name, attribute.old), line("added", name, attribute.new, notes)];
}

function line(kind, name, value, notes) {
  const text = value === undefined ? name : [`${name} = `, element("span", { class: "bold" }, value)];
  return element("p", { class: kind }, spoken(`${kind}: `), element("code", {}, text), notes);
}
