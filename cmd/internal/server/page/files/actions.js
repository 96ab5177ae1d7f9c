// Operator actions. Each is confirmed after the same preview that ramctrl shows.
import { $, element, show } from "./text.js";
import { ResponseError, get, post } from "./cluster.js";

// Each action has a label, and a function that builds its request body.
const actions = {
  switchover: { label: "Switch over", body: (node, preview) => ({ to: node, term: preview.term }) },
  restart: { label: "Restart", body: (node) => ({ nodes: [node] }) },
  pause: { label: "Pause", body: () => ({ reason: $("reason").value }) },
  resume: { label: "Resume", body: () => ({}) },
  backup: { label: "Back up", body: () => ({}) },
};

const dialog = $("dialog");
let latestPreview = 0; // counts previews, so that a late response does not replace a newer one

// fill shows buttons for actions on a node, or on the cluster if node is empty.
export function fill(place, names, node = "") {
  const wanted = names.join();
  if (place.wanted === wanted) return;
  place.wanted = wanted;
  place.replaceChildren(
    ...names.map((name) => {
      const { label } = actions[name];
      const button = element("button", { type: "button", "aria-label": node ? `${label}${name === "switchover" ? " to" : ""} ${node}` : label }, `${label}…`);
      button.addEventListener("click", () => prepare(name, node));
      return button;
    }),
  );
}

function explain(error) {
  if (error instanceof ResponseError) return error.message;
  return "No response. The request may still have been accepted: check the events before you retry.";
}

async function prepare(name, node) {
  const number = ++latestPreview;
  const action = actions[name];
  const title = node ? `${action.label}${name === "switchover" ? " to" : ""} ${node}` : action.label;
  show($("dialog-title"), title);
  show($("dialog-prompt"), "Loading the preview…");
  show($("dialog-error"), "");
  $("dialog-text").hidden = $("dialog-go").hidden = true;
  $("dialog-reason").hidden = name !== "pause";
  if (!dialog.open) dialog.showModal();
  try {
    const preview = await get(`preview/${name}?node=${encodeURIComponent(node)}`, 20_000);
    if (number !== latestPreview) return;
    show($("dialog-text"), preview.text);
    $("dialog-text").hidden = !preview.text;
    show($("dialog-prompt"), preview.prompt || "The cluster rejects this for the reasons above.");
    offer(title, preview.prompt && (() => execute(name, action.body(node, preview), () => prepare(name, node))));
  } catch (error) {
    if (number !== latestPreview) return;
    show($("dialog-prompt"), "");
    show($("dialog-error"), error instanceof ResponseError ? error.message : "No response. Nothing was changed.");
    offer("Try again", () => prepare(name, node));
  }
}

// offer shows the confirmation button, or hides it if there is no function to call.
function offer(label, act) {
  const go = $("dialog-go");
  go.hidden = !act;
  go.disabled = false;
  go.textContent = label;
  go.onclick = act;
  $("dialog-cancel").textContent = act ? "Cancel" : "Close";
  if (!dialog.contains(document.activeElement)) $("dialog-cancel").focus();
}

async function execute(name, body, again) {
  const number = latestPreview;
  $("dialog-go").disabled = true;
  show($("dialog-error"), "");
  try {
    await post(name, body);
    if (number === latestPreview) dialog.close();
  } catch (error) {
    if (number !== latestPreview) return;
    show($("dialog-error"), explain(error));
    offer("Reload preview", again);
  }
}

dialog.querySelector("form").addEventListener("submit", (submitted) => {
  submitted.preventDefault(); // Enter in the reason field
  if (!$("dialog-go").hidden) $("dialog-go").click();
});
$("dialog-cancel").addEventListener("click", () => dialog.close());
dialog.addEventListener("close", () => latestPreview++);
