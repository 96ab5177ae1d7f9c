// Panels: the titled boxes of which the views consist. A panel shows the state of its data, so that every view treats
// loading, errors and old data alike.
import { NoResponseError, ResponseError } from "./cluster.js";
import { classes, element } from "./dom.js";
import { millis, moment, sentence } from "./format.js";
import { icon } from "./icons.js";
import { badge, callout, faint, placeholder, spoken } from "./widgets.js";

/**
 * Returns a panel. tools are shown beside the title. content is called with the data of the reading, once there is any.
 * Until then the panel shows why it has no data, or that it is loading, with the text progress if that takes long.
 * isSecondary is set if another panel has the same reading, and already shows why its data is old.
 */
export function panel({ id, title, reading, tools, progress, isSecondary }, content) {
  const attributes = {
    id,
    class: classes("panel", reading.isOld && "old"),
    "aria-labelledby": `${id}-title`,
  };
  const heading = element("h2", { id: `${id}-title` }, title);
  const age = reading.isOld && badge("warn", icon("clock"), `Old data from ${moment(reading.readAt)}`);
  // An error without a response needs no reason here, because the banner of the page gives it once for all panels.
  const hasReason = reading.data !== undefined && reading.error instanceof ResponseError;
  const reason = hasReason && !isSecondary && callout("warn", sentence(reading.error.message));
  return element(
    "section",
    attributes,
    element("div", { class: "panel-head" }, heading, age, element("div", { class: "tools" }, tools)),
    element("div", { class: "panel-body" }, reason, body(reading, content, progress)),
  );
}

/** Returns a part of a panel that has its own reading. The panel does not show when only that reading has failed. */
export function whenRead(reading, content) {
  const hasFailed = reading.data !== undefined && reading.error;
  const reason = hasFailed && `Old data from ${moment(reading.readAt)}. ${sentence(reading.error.message)}`;
  return [reason && callout("warn", reason), body(reading, content)];
}

/** Returns the content for the data of a reading, or else the reason why there is none. */
function body(reading, content, progress) {
  if (reading.data !== undefined) return content(reading.data);
  return reading.error ? failure(reading.error) : skeleton(progress);
}

/** Returns what stands in for content that is being loaded. progress is a text for a long wait, or undefined. */
export function skeleton(progress) {
  const lines = [1, 2, 3].map(() => element("div"));
  const text = progress ? faint(progress) : spoken("Loading…");
  return element("div", { class: "skeleton", "aria-busy": "true" }, text, lines);
}

function failure(error) {
  const reason = sentence(error.message);
  if (error instanceof NoResponseError) return placeholder("warn", "No response", reason);
  if (error.status === 403) return placeholder("lock", "Your token lacks the right to see this", reason);
  if (error.status === 503) return placeholder("warn", "Not available at the moment", reason);
  return placeholder("bad", "This could not be read", reason);
}

/** Returns a button that requests readings again, and the time of the oldest one after the text label. */
export function refresher(id, label, readings) {
  const isLoading = readings.some((reading) => reading.isLoading);
  // A route may return an earlier measurement, whose time is then in the data.
  const times = readings.map(({ data, readAt }) => (data?.at ? millis(data.at) : readAt)).filter(Boolean);
  const onclick = () => {
    if (!isLoading) readings.forEach((reading) => reading.refresh());
  };
  return [
    times.length > 0 && element("span", { class: "faint small" }, `${label} ${moment(Math.min(...times))}`),
    // A disabled button would lose the focus.
    element(
      "button",
      { id, type: "button", class: "small", "aria-disabled": isLoading && "true", onclick },
      icon(isLoading ? "running" : "refresh"),
      "Refresh",
    ),
  ];
}
