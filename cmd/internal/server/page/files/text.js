// Text on the page. Nothing that comes from the cluster is ever parsed as HTML.

export const $ = (id) => document.getElementById(id);

// element returns a new element with attributes and children, which are elements or text.
export function element(tag, attributes = {}, ...children) {
  const made = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) made.setAttribute(name, value);
  made.append(...children);
  return made;
}

const colors = { 1: "bold", 2: "faint", 31: "bad", 32: "good", 33: "warn", 36: "info" };

// colored returns a line of ramctrl output with its ANSI colors converted to elements.
function colored(line) {
  const parts = line.split(/\x1b\[(\d+)m/);
  const made = [parts[0]];
  for (let i = 1; i < parts.length; i += 2) {
    const color = colors[parts[i]];
    made.push(color ? element("span", { class: color }, parts[i + 1]) : parts[i + 1]);
  }
  return made;
}

// indented returns a line that wraps with a hanging indent.
function indented(line) {
  const made = element("span", { class: "line" }, ...colored(line), "\n");
  const indent = line.search(/[^ ]/) + 2;
  made.style.paddingLeft = `${indent}ch`;
  made.style.textIndent = `-${indent}ch`;
  return made;
}

// show writes ramctrl output into an element. It does nothing if the text is unchanged, so that
// the user's selection is preserved.
export function show(place, text) {
  if (place.shown === text) return;
  place.shown = text;
  place.replaceChildren(...(place.tagName === "PRE" ? text.trimEnd().split("\n").map(indented) : colored(text)));
}
