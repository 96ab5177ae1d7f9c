// Building and updating the document. Strings always become text nodes, so nothing that comes from the cluster is ever
// parsed as HTML.

/** Returns the element with an ID. */
export const $ = (id) => document.getElementById(id);

/**
 * Returns a new HTML element.
 *
 * An attribute that is false, null or undefined is omitted. A function is an event handler, as in `onclick`, and
 * `style` is an object of CSS properties. Children are nodes, strings, numbers or arrays of children. A child that is
 * false, null, undefined or empty is omitted, so that `isLate && element(...)` is a conditional child.
 */
export function element(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/** Returns a new SVG element. The arguments are those of element. */
export function shape(tag, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/** Joins the class names that are not false, null or undefined. */
export const classes = (...names) => names.filter(Boolean).join(" ");

const isPresent = (value) => value !== false && value !== null && value !== undefined;

/** The event handlers of each element, by property name, so that render can move them to another element. */
const handlers = new WeakMap();

function fill(made, attributes, children) {
  const own = {};
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") {
      own[name] = value;
    } else if (name === "style") {
      // The Content Security Policy forbids the attribute, but permits this interface.
      Object.assign(made.style, value);
    } else if (isPresent(value)) {
      made.setAttribute(name, value === true ? "" : value);
    }
  }
  setHandlers(made, own);
  made.append(...toNodes(children));
  return made;
}

function setHandlers(target, wanted) {
  for (const name of Object.keys(handlers.get(target) ?? {})) {
    target[name] = null;
  }
  Object.assign(target, wanted);
  handlers.set(target, wanted);
}

function toNodes(children) {
  return children
    .flat(Infinity)
    .filter((child) => isPresent(child) && child !== "")
    .map((child) => (child instanceof Node ? child : document.createTextNode(withoutReordering(String(child)))));
}

/** Spells out the control characters that reorder text, with which a commit could look like another one. */
function withoutReordering(text) {
  const spelled = (control) => `\\u${control.charCodeAt(0).toString(16)}`;
  return text.replace(/[\u202a-\u202e\u2066-\u2069]/g, spelled);
}

/**
 * Makes the content of place equal to children. Existing nodes are updated instead of replaced, so the focus, the
 * selection, scroll positions and open <details> survive a refresh.
 *
 * An element is reused only for one with the same tag, `id` and `data-key`. Give a key to each item of a list that has
 * a control, or the focused button of one item could become that of another. The content of an element with the
 * attribute `data-drawn-later` is left as it is.
 */
export function render(place, ...children) {
  const focused = document.activeElement;
  updateChildren(place, toNodes(children));
  // Moving an element within its list removes the focus from it.
  if (focused?.isConnected && document.activeElement !== focused) {
    focused.focus({ preventScroll: true });
  }
}

const identityOf = (node) => `${node.nodeName} ${node.id} ${node.dataset?.key}`;

function updateChildren(parent, wanted) {
  const unused = new Map();
  for (const node of parent.childNodes) {
    const identity = identityOf(node);
    if (!unused.has(identity)) unused.set(identity, []);
    unused.get(identity).push(node);
  }
  const children = wanted.map((node) => {
    const existing = unused.get(identityOf(node))?.shift();
    return existing ? update(existing, node) : node;
  });
  for (const node of [...unused.values()].flat()) {
    node.remove();
  }
  let next = parent.firstChild;
  for (const child of children) {
    if (child === next) {
      next = next.nextSibling;
    } else {
      parent.insertBefore(child, next);
    }
  }
}

function update(existing, wanted) {
  if (existing.nodeType === Node.TEXT_NODE) {
    // Assigning even the same text would clear the selection.
    if (existing.data !== wanted.data) existing.data = wanted.data;
    return existing;
  }
  updateAttributes(existing, wanted);
  setHandlers(existing, handlers.get(wanted));
  if (!wanted.hasAttribute("data-drawn-later")) {
    updateChildren(existing, [...wanted.childNodes]);
  }
  return existing;
}

function updateAttributes(existing, wanted) {
  for (const name of existing.getAttributeNames()) {
    // The user decides whether <details> are open.
    if (name !== "open" && !wanted.hasAttribute(name)) existing.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (existing.getAttribute(name) === value) continue;
    if (name === "style") {
      existing.style.cssText = value;
      continue;
    }
    existing.setAttribute(name, value);
    // An input that the user has edited no longer follows its attribute. While it has the focus, they may be typing.
    const isIdleInput = existing instanceof HTMLInputElement && existing !== document.activeElement;
    if (name === "value" && isIdleInput) existing.value = value;
  }
}
