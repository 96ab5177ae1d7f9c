// The backups of a repository with their sizes, its restore points and its gaps.
import { link, parameter, urlWith } from "../address.js";
import { element } from "../dom.js";
import { ago, bytes, counted, duration, exactly, millis, sentence } from "../format.js";
import { panel } from "../panel.js";
import { badge, faint, list, part, scroller, table, time } from "../widgets.js";
import { targetLink } from "./target.js";

/** How many backups are listed by default. Drawing a thousand rows would make the time axis lag behind the pointer. */
const maxRows = 50;

const columns = [
  { title: "Finished", class: "wide", cell: description },
  {
    title: "Took",
    class: "number optional",
    cell: (backup) => duration(millis(backup.finished) - millis(backup.started)),
  },
  { title: "Size", help: "The size of the files", class: "number", cell: (backup) => bytes(backup.size) },
  {
    title: "Stored",
    help: "The size in the repository",
    class: "number optional",
    cell: (backup) => bytes(backup.stored),
  },
  {
    title: "Added",
    help: "The stored part that earlier backups do not share",
    class: "number optional",
    cell: (backup) => bytes(backup.added),
  },
  { title: "Verified", cell: verified },
];

/** Returns the panel for a repository of the reading of /backup/overview. */
export function listPanel(reading, { name, backups, points, gaps }) {
  const newestFirst = backups.toReversed();
  const rows = parameter("list") === "all" ? newestFirst : newestFirst.slice(0, maxRows);
  const tools = faint(`${counted(backups.length, "backup")} in ${name}`);
  return panel({ id: "backup-list", title: "Backups", reading, tools, isSecondary: true }, () => [
    table({ label: "Backups, newest first", columns, rows, keyOf: (backup) => backup.id }),
    rows.length < backups.length && link(urlWith({ list: "all" }), { class: "small" }, `Show more than ${maxRows}`),
    listPart("Restore points", points.map(point)),
    listPart("Gaps", gaps.map(gap)),
  ]);
}

/** Returns the items newest first under a title, or nothing if there are none. */
function listPart(title, items) {
  return items.length > 0 && part(title, scroller(title, list("moments", items.reverse())));
}

function description({ id, name, node, finished, method, note, tone, verification }) {
  const chooser = targetLink({ backup: id }, exactly(finished));
  const origin = `${name} on ${node}, ${method}`;
  return [
    element("p", { class: "one-line", title: `${id}: ${origin}` }, chooser, " ", faint(origin)),
    note && element("p", { class: `small ${tone ?? "faint"}` }, note),
    verification?.error && element("p", { class: "small bad" }, verification.error),
  ];
}

function verified({ verification }) {
  if (!verification) return faint("no");
  return verification.ok ? badge("good", time(verification.at, ago)) : badge("bad", "failed");
}

function point({ name, at }) {
  return element(
    "li",
    { "data-key": `${name} ${at}` },
    targetLink({ point: name }, name),
    " ",
    faint(time(at, exactly)),
  );
}

function gap({ since, until, reason }) {
  const period = element("span", { class: "bad" }, time(since, exactly), " to ", time(until, exactly));
  return element("li", {}, period, " ", faint(sentence(reason)));
}
