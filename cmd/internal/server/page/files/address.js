// The page's URL. Its path selects the view, and its query holds the user's choices within the view, so that a link
// shows a colleague the same thing.
import { element } from "./dom.js";
import { redraw } from "./screen.js";

/** Returns a parameter of the query, or undefined if it is missing. */
export const parameter = (name) => new URLSearchParams(location.search).get(name) ?? undefined;

/** Returns the current URL with other values for some parameters. The value undefined removes a parameter. */
export function urlWith(changes) {
  const url = new URL(location.href);
  for (const [name, value] of Object.entries(changes)) {
    if (value === undefined) {
      url.searchParams.delete(name);
    } else {
      url.searchParams.set(name, value);
    }
  }
  return url.pathname + url.search;
}

/** Changes parameters without adding an entry to the browser's history. */
export function setParameters(changes) {
  history.replaceState(null, "", urlWith(changes));
  redraw();
}

/** Returns a link within the page, which is followed without loading the page again. */
export function link(href, attributes, ...children) {
  return element("a", { href, onclick: navigate, ...attributes }, children);
}

function navigate(click) {
  const opensElsewhere = click.ctrlKey || click.metaKey || click.shiftKey || click.altKey;
  if (opensElsewhere) return;
  click.preventDefault();
  const { href, pathname } = click.currentTarget;
  if (pathname !== location.pathname) scrollTo(0, 0);
  if (href !== location.href) history.pushState(null, "", href);
  redraw();
}

addEventListener("popstate", redraw);
