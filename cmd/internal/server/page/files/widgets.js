// Small elements that several views use. A tone is "good", "info", "warn", "bad" or "faint".
import { link, urlWith } from "./address.js";
import { element } from "./dom.js";
import { inFull, moment, percent } from "./format.js";
import { icon } from "./icons.js";

/** Returns the tone for the severity of an event or a condition. */
export const toneOf = (severity) => ({ warning: "warn", error: "bad" })[severity] ?? "info";

/** Returns a short colored label. */
export const badge = (tone, ...text) => element("span", { class: `badge ${tone}` }, text);

/** Returns secondary text. */
export const faint = (...text) => element("span", { class: "faint" }, text);

/** Returns text that only screen readers present. */
export const spoken = (text) => element("span", { class: "spoken" }, text);

/** Returns a name or a command in a fixed-width font. */
export const code = (text) => element("code", {}, text);

// In the server's messages, a command ends at punctuation, or at one of the words with which a sentence goes on.
const prose = /(?:adopts|after|and|as|describes|for|has|if|in|lists|on|once|or|prints|shows|that|to|until|when|with)(?!\S)/;
const argument = /"[^"]*"|'[^']*'|[^\s,;()]*[^\s,;().:]/;
const command = new RegExp(`\\b(ramctrl(?: (?!${prose.source})(?:${argument.source}))+)`);

/** Returns a message as children for an element, with its ramctrl commands set as code. */
export const withCommands = (text) => text.split(command).map((piece, i) => (i % 2 === 1 ? code(piece) : piece));

/** Returns the next action for a problem. */
export function remedyLine(text) {
  return element("p", { class: "remedy" }, icon("arrow"), element("span", {}, withCommands(text)));
}

/** Returns a time in a format of format.js, with the full time as its tooltip. */
export function time(at, format = moment) {
  return element("time", { datetime: new Date(at).toISOString(), title: inFull(at) }, format(at));
}

/** Returns a message in a colored box. */
export function callout(tone, ...text) {
  return element("div", { class: `callout ${tone}` }, icon(tone), element("div", {}, text));
}

/** Returns what a panel shows in place of its content: an icon, a title and an explanation. */
export function placeholder(iconName, title, ...explanation) {
  return element(
    "div",
    { class: "placeholder" },
    icon(iconName),
    element("p", { class: "bold" }, title),
    element("p", { class: "faint" }, explanation),
  );
}

/** Returns a list of [label, value] pairs. Entries that are not pairs are omitted. */
export function facts(pairs, className = "facts") {
  const fact = ([label, value]) => element("div", {}, element("dt", {}, label), element("dd", {}, value));
  return element("dl", { class: className }, pairs.filter(Array.isArray).map(fact));
}

/** Returns a bar whose length is a fraction. It illustrates a number that is also given as text. */
export function bar(fraction) {
  const style = { width: percent(fraction || 0) };
  return element("span", { class: "bar", "aria-hidden": "true" }, element("span", { style }));
}

/** Returns the use of a limited resource. used and high, above which the use needs attention, are fractions. */
export function gauge({ name, text, used, high }) {
  return element(
    "label",
    { class: "gauge" },
    element("span", { class: "faint", title: name }, name),
    element("span", {}, text),
    element("meter", { value: used, high, optimum: 0 }),
  );
}

/** Returns a row of links that set a parameter of the URL. options are [value, label] pairs. */
export function choice({ label, name, options, current }) {
  const option = ([value, text]) => {
    const attributes = { "data-key": value, "aria-current": value === current && "true" };
    return link(urlWith({ [name]: value }), attributes, text);
  };
  return element("div", { class: "choice", role: "group", "aria-label": label }, options.map(option));
}

/** Returns a region that scrolls if its content does not fit, and that the keyboard can scroll. */
export function scroller(label, ...content) {
  return element("div", { class: "scroller", tabindex: 0, role: "group", "aria-label": label }, content);
}

/**
 * Returns a table. keyOf returns a string that identifies a row. Each column has:
 *
 * - title, and optionally help, which explains it in a tooltip.
 * - cell: a function that returns the content for a row.
 * - class, optionally: "number" aligns it right, "wide" gives it the spare width, and "optional" hides it on a phone.
 */
export function table({ label, columns, rows, keyOf }) {
  const heading = (column) => element("th", { scope: "col", class: column.class, title: column.help }, column.title);
  const line = (row) => {
    const cells = columns.map((column) => element("td", { class: column.class }, column.cell(row)));
    return element("tr", { "data-key": keyOf(row) }, cells);
  };
  const head = element("thead", {}, element("tr", {}, columns.map(heading)));
  return scroller(label, element("table", {}, head, element("tbody", {}, rows.map(line))));
}

/** Returns a footnote for each node that a route could not read. missing maps nodes to reasons, or is undefined. */
export function missingNodes(missing = {}) {
  const note = ([node, reason]) => element("p", { class: "footnote" }, `No data from node ${node}: ${reason}.`);
  return Object.entries(missing).map(note);
}

/** Returns a list, or nothing if it has no items. */
export function list(className, items) {
  return items.length > 0 && element("ul", { class: className }, items);
}

/** Returns a part of a panel under a heading, or nothing if it has no content. */
export function part(title, content) {
  return content && element("div", { class: "part" }, element("h3", {}, title), content);
}

/** Returns a single line for a panel that has nothing to list. */
export function nothing(iconName, ...text) {
  return element("p", { class: "nothing" }, icon(iconName), element("span", {}, text));
}

/** Returns text that is cut off after one line until the user opens it. */
export const expandable = (...text) => element("details", { class: "expandable" }, element("summary", {}, text));
