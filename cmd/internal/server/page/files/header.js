// The top of every view: the navigation, the headline with the cluster's actions, and the state of the connection.
import { buttonFor } from "./actions.js";
import { link } from "./address.js";
import { colored } from "./ansi.js";
import { NoResponseError, currentHost, usesOtherNode } from "./cluster.js";
import { $, element, render } from "./dom.js";
import { moment, sentence } from "./format.js";
import { icon } from "./icons.js";
import { callout, spoken } from "./widgets.js";

/** Draws the header. reading is that of the overview, and has data. */
export function drawHeader(reading, views, currentView) {
  const overview = reading.data;
  const { status } = overview;
  document.title = `${currentView.title} · ${status.cluster} · ram`;
  const tabs = views.map((view) => tab(view, view === currentView, overview));
  render($("tabs"), tabs);
  render($("who"), overview.token, " ", element("span", { class: "role" }, overview.role));
  render($("name"), status.cluster);
  drawVerdict(reading);
  render($("actions"), overview.can_operate && clusterButtons(status));

  const problem = connectionProblem(reading);
  $("connection").hidden = !problem;
  render($("connection"), problem);
}

function tab(view, isCurrent, overview) {
  const news = view.news?.(overview);
  const dot = news && element("span", { class: "dot", title: news }, spoken(`(${news})`));
  return link(view.path, { "aria-current": isCurrent && "page" }, icon(view.name), view.title, dot);
}

function drawVerdict({ data, isOld }) {
  const tone = data.tone || "info";
  // A green headline from a minute ago must not look like the present state.
  $("verdict").className = isOld ? "old" : tone;
  render($("verdict"), icon(isOld ? "clock" : tone), element("span", {}, colored(data.verdict)));
}

function clusterButtons(status) {
  return [buttonFor(status.paused ? "resume" : "pause"), status.backups && buttonFor("backup")];
}

/** Returns a banner if the page cannot show the present state, or shows it through another node. */
function connectionProblem({ data, error, readAt }) {
  if (error) {
    const next = error instanceof NoResponseError && data.nodes.length > 1 ? "Trying another node…" : "Retrying…";
    return callout("bad", `${sentence(error.message)} ${next} This page shows the state at ${moment(readAt)}.`);
  }
  if (!data.status.raft.has_quorum) {
    const effect = "This page shows only what that node has stored and can observe, which may be out of date.";
    return callout("bad", `${currentHost()} has no contact with a Raft quorum. ${effect}`);
  }
  if (usesOtherNode()) {
    return callout(
      "warn",
      `${location.host} is not responding. This page is using ${currentHost()} until it recovers.`,
    );
  }
  return undefined;
}
