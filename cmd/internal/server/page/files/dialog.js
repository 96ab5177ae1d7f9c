// The dialog in which the user confirms a change. It shows a snapshot: no refresh of the page alters what is confirmed.
import { lines } from "./ansi.js";
import { ResponseError } from "./cluster.js";
import { $, element, render } from "./dom.js";
import { sentence } from "./format.js";
import { refreshAfterChange } from "./readings.js";

const dialog = $("dialog");

/** Counts the uses of the dialog, so that a late response does not affect a later use. */
let use = 0;

/** Returns a button that changes the cluster. label is its accessible name, if text alone is ambiguous. */
export function actionButton({ text, label = text, kind = "", onclick }) {
  const attributes = { type: "button", class: `action ${kind}`, "data-key": label, "aria-label": label, onclick };
  return element("button", attributes, `${text}…`);
}

/** Opens the dialog while its content is being loaded. It returns a function that reports whether this use goes on. */
export function openDialog(title) {
  const mine = ++use;
  render($("dialog-title"), title);
  showContent({ prompt: "Loading the preview…" });
  showError("");
  offer();
  if (!dialog.open) dialog.showModal();
  return () => mine === use;
}

/** Shows the subject of the decision: elements as details, the preformatted text of a preview, and the question. */
export function showContent({ details, text, prompt }) {
  $("dialog-details").replaceChildren(); // discards the input of an earlier use
  render($("dialog-details"), details);
  render($("dialog-text"), text && lines(text));
  render($("dialog-prompt"), prompt);
}

/** Shows an error, or removes it if the message is empty. */
export function showError(message) {
  render($("dialog-error"), message && sentence(message));
}

/** Marks the button that has just been offered as one that destroys data. */
export function markDangerous() {
  $("dialog-go").classList.add("danger");
}

/** Shows the main button, which calls act. Without arguments, it leaves only a button that closes the dialog. */
export function offer(label, act) {
  const button = $("dialog-go");
  button.classList.remove("danger");
  button.hidden = !act;
  button.disabled = false;
  button.textContent = label ?? "";
  button.onclick = act ?? null;
  if (!dialog.contains(document.activeElement)) $("dialog-cancel").focus();
}

/**
 * Shows the main button, which calls send and closes the dialog once that has succeeded. After a failure the change is
 * not offered again, because its preview may be outdated. If there is a function reload, that is offered instead.
 */
export function offerChange(label, send, reload) {
  const mine = use;
  offer(label, async () => {
    $("dialog-cancel").focus();
    $("dialog-go").disabled = true;
    try {
      await send();
      if (mine === use) dialog.close();
    } catch (error) {
      if (mine !== use) return;
      showError(error instanceof ResponseError ? error.message : unknownOutcome);
      offer("Reload preview", reload);
    } finally {
      refreshAfterChange();
    }
  });
}

const unknownOutcome = "No response. The request may still have been accepted: check the events before you retry.";

dialog.querySelector("form").addEventListener("submit", (submitted) => {
  submitted.preventDefault(); // Enter in a text field
  if (!$("dialog-go").hidden) $("dialog-go").click();
});
$("dialog-cancel").addEventListener("click", () => dialog.close());
dialog.addEventListener("close", () => {
  // The event is delivered later, when the dialog may already be open again.
  if (!dialog.open) use++;
});
