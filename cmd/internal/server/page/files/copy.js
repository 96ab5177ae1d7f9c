// Text that the user copies to a terminal or a file.
import { $, element } from "./dom.js";
import { second } from "./format.js";
import { icon } from "./icons.js";
import { redraw } from "./screen.js";

/** The text for which a button was pressed a moment ago, and the result to show; undefined if there is none. */
let lastCopy;

/** Returns a block of code with a button that copies it. label is the accessible name of the button. */
export function copyable({ id, label, text }) {
  const result = lastCopy?.text === text ? lastCopy.result : undefined;
  const button = element(
    "button",
    { type: "button", class: "small", "aria-label": label, onclick: () => copy(id, text) },
    icon(result ? "good" : "copy"),
    element("span", { "aria-live": "polite" }, result ?? "Copy"),
  );
  // A line must not break at the hyphen of a flag or a date.
  const words = text.split(/(\s+)/).map((word) => (word.trim() ? element("span", {}, word) : word));
  return element("div", { class: "copyable" }, element("code", { id }, words), button);
}

async function copy(id, text) {
  const mine = { text, result: "Copied" };
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // The browser denies access to the clipboard, but the user can still copy a selection.
    getSelection().selectAllChildren($(id));
    mine.result = "Selected";
  }
  lastCopy = mine;
  redraw();
  setTimeout(() => {
    if (lastCopy === mine) lastCopy = undefined;
    redraw();
  }, 2 * second);
}
