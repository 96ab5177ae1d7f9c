// The revisions of the spec. The one that the URL's parameter "revision" names shows its diff; by default the latest.
import { link, parameter, urlWith } from "../address.js";
import { element } from "../dom.js";
import { ago, counted } from "../format.js";
import { panel, whenRead } from "../panel.js";
import { read } from "../readings.js";
import { badge, faint, list, nothing, placeholder, scroller, time } from "../widgets.js";
import { commitId } from "./commit.js";
import { diff } from "./diff.js";

/** Returns the panel for the reading of the overview. */
export function historyPanel(overviewReading) {
  const current = overviewReading.data.status.revision;
  const reading = read("history", { version: current });
  const tools = reading.data?.length > 0 && faint(counted(reading.data.length, "revision"));
  return panel({ id: "history", title: "History", reading, tools }, (revisions) => {
    if (!revisions?.length) {
      return placeholder("changes", "No spec has been applied yet", "Each applied spec appears here with its diff.");
    }
    const chosen = Number(parameter("revision") ?? revisions.at(-1).number);
    const items = revisions.map((revision) => item(revision, revision.number === current, revision.number === chosen));
    return scroller("Revisions", list("revisions", items.reverse()));
  });
}

function item({ number, at, by, message, origin }, isCurrent, isChosen) {
  const author = origin ? [commitId(origin.commit.id), faint(origin.commit.author)] : faint(by);
  const summary = link(
    urlWith({ revision: isChosen ? 0 : number }), // no revision has the number 0
    { "data-revision": number, "aria-expanded": String(isChosen) },
    element("span", { class: "number" }, number),
    element("span", { class: "bold" }, origin?.commit.subject || message || `Revision ${number}`),
    element("span", { class: "when" }, isCurrent && badge("info", "current"), time(at, ago)),
    element("span", { class: "origin" }, author, origin?.approved_by && faint(`approved by ${origin.approved_by}`)),
  );
  return element("li", { "data-key": number }, summary, isChosen && revisionDiff(number));
}

function revisionDiff(number) {
  const reading = read(`history/${number}/diff`);
  const content = whenRead(reading, ({ changes, inputs }) => {
    return diff([...(changes ?? []), ...(inputs ?? [])]) || nothing("info", "The evaluated spec has not changed.");
  });
  return element("div", { id: "revision" }, content);
}
