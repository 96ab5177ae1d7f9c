// The operator's actions on the cluster and its nodes. Each is confirmed after the same preview that ramctrl shows.
import { ResponseError, get, post } from "./cluster.js";
import { actionButton, offer, offerChange, openDialog, showContent, showError } from "./dialog.js";
import { $, element } from "./dom.js";
import { second } from "./format.js";
import { withQuery } from "./readings.js";

/** The actions by the name of their route. body returns the request for a node and the preview that was confirmed. */
const actions = {
  switchover: {
    text: "Switch over",
    title: (node) => `Switch over to ${node}`,
    body: (node, preview) => ({ to: node, term: preview.term }),
  },
  restart: {
    text: "Restart",
    title: (node) => `Restart ${node}`,
    body: (node) => ({ nodes: [node] }),
  },
  pause: {
    text: "Pause",
    fields: reasonField,
    body: () => ({ reason: $("reason").value }),
  },
  resume: { text: "Resume", body: () => ({}) },
  backup: { text: "Back up", body: () => ({}) },
};

function reasonField() {
  const input = element("input", { id: "reason", maxlength: 200, autocomplete: "off" });
  return element("label", { class: "field" }, "Reason", input);
}

const titleOf = (action, node) => action.title?.(node) ?? action.text;

/** Returns the button for an action on a node, or on the cluster if node is undefined. */
export function buttonFor(name, node) {
  const action = actions[name];
  return actionButton({
    text: action.text,
    label: titleOf(action, node),
    kind: node ? "small" : "",
    onclick: () => preview(name, node),
  });
}

async function preview(name, node) {
  const action = actions[name];
  const title = titleOf(action, node);
  const reload = () => preview(name, node);
  const isCurrent = openDialog(title);
  try {
    const shown = await get(withQuery(`preview/${name}`, { node }), 25 * second);
    if (!isCurrent()) return;
    if (!shown.prompt) {
      showContent({ text: shown.text, prompt: "The cluster rejects this for the reasons above." });
      return;
    }
    showContent({ details: action.fields?.(), text: shown.text, prompt: shown.prompt });
    offerChange(title, () => post(name, action.body(node, shown)), reload);
  } catch (error) {
    if (!isCurrent()) return;
    showContent({});
    showError(error instanceof ResponseError ? error.message : "No response. Nothing was changed.");
    offer("Try again", reload);
  }
}
