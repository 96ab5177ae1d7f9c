// The stream of the cluster's events. An event also refreshes the data that it may have changed.
import { follow, stopFollowing } from "./cluster.js";
import { second } from "./format.js";
import { refreshAfterChange } from "./readings.js";
import { redraw } from "./screen.js";

const maxEvents = 200;

/** The latest events, newest first. */
export const events = [];

let isFollowing = false;
let isRefreshScheduled = false;

/** Opens the stream, unless it is open or the tab is hidden. After it has closed, the next call opens it again. */
export async function followEvents() {
  if (isFollowing || document.hidden) return;
  isFollowing = true;
  // Errors are ignored here, because the poll of the overview has the same ones and reports them.
  await follow(lastSeq(), add).catch(() => {});
  isFollowing = false;
}

/** Closes the stream and discards the events. */
export function forgetEvents() {
  stopFollowing();
  events.length = 0;
}

const lastSeq = () => events[0]?.seq ?? 0;

function add(event) {
  if (event.seq <= lastSeq()) return;
  events.unshift(event);
  events.splice(maxEvents);
  redraw();
  refreshSoon();
}

/** All open pages receive an event together, when the leader is busiest, so each adds a random delay. */
function refreshSoon() {
  if (isRefreshScheduled) return;
  isRefreshScheduled = true;
  const delay = (0.3 + Math.random()) * second;
  setTimeout(() => {
    isRefreshScheduled = false;
    refreshAfterChange();
  }, delay);
}

document.addEventListener("visibilitychange", () => {
  if (document.hidden) stopFollowing();
});
