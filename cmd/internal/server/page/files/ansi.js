// Text that the server has written for ramctrl, and that may contain ANSI color sequences.
import { element } from "./dom.js";

const colors = { 1: "bold", 2: "faint", 31: "bad", 32: "good", 33: "warn", 36: "info" };
const sequence = /\x1b\[(\d+)m/;

/** Returns text as children for an element, with its colors converted to classes. */
export function colored(text) {
  // The parts alternate between text and the codes of the sequences.
  const parts = text.split(sequence);
  const children = [parts[0]];
  for (let i = 1; i < parts.length; i += 2) {
    const color = colors[parts[i]];
    children.push(color ? element("span", { class: color }, parts[i + 1]) : parts[i + 1]);
  }
  return children;
}

/** Returns text without its colors. */
export const uncolored = (text) => text.replaceAll(new RegExp(sequence, "g"), "");

/** Returns preformatted text whose lines wrap with a hanging indent. */
export function lines(text) {
  return text.trimEnd().split("\n").map(hangingLine);
}

function hangingLine(line) {
  const indent = line.search(/[^ ]/) + 2;
  const style = { paddingLeft: `${indent}ch`, textIndent: `-${indent}ch` };
  return element("span", { class: "line", style }, colored(line), "\n");
}
