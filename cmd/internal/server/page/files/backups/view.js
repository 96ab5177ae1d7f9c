// The Backups view: to when can I go back?
import { parameter } from "../address.js";
import { colored } from "../ansi.js";
import { element } from "../dom.js";
import { exactly, millis, minute, second, sentence } from "../format.js";
import { panel, refresher } from "../panel.js";
import { read } from "../readings.js";
import { callout, choice, code, facts, placeholder, time, withCommands } from "../widgets.js";
import { axis, spanChoice } from "./axis.js";
import { commandsPanel } from "./commands.js";
import { listPanel } from "./list.js";

/** The view, as main.js describes it. */
export const backupsView = { name: "backups", title: "Backups", path: "/backups", draw };

const axisPanel = { id: "restorable", title: "Restorable periods" };

function draw(overviewReading) {
  const overview = overviewReading.data;
  const status = overview.status.backups;
  if (!status) {
    return panel({ ...axisPanel, reading: overviewReading }, overview.status.revision ? noRepository : noSpec);
  }

  // The route lists the whole archive, so it is requested when the overview shows a change, and otherwise rarely.
  const { primary, raft } = overview.status;
  const version = [primary, raft.has_quorum, status.count, status.last_verified, status.running?.length].join();
  const reading = read("backup/overview", { version, every: 2 * minute, timeout: 2 * minute });
  const repositories = reading.data?.repositories ?? [];
  const repository = repositories.find(({ name }) => name === parameter("repository")) ?? repositories[0];
  const hasBackups = repository?.backups.length > 0;
  const tools = [
    repositories.length > 1 && repositoryChoice(repositories, repository),
    hasBackups && spanChoice(),
    refresher("refresh-backups", "Read at", [reading]),
  ];
  return [
    panel({ ...axisPanel, reading, tools }, () => [contents(repository, reading), schedule(overview.backups)]),
    hasBackups && [commandsPanel(reading, repository), listPanel(reading, repository)],
  ];
}

function noSpec() {
  return placeholder("backups", "This cluster has no backups", "No spec has been applied yet.");
}

function noRepository() {
  const advice = "The spec has no repository. Add the blocks repository, archive and backup to it.";
  return placeholder("warn", "This cluster has no backups", advice);
}

function repositoryChoice(repositories, current) {
  const options = repositories.map(({ name }) => [name, name]);
  return choice({ label: "Repository", name: "repository", options, current: current.name });
}

function contents(repository, reading) {
  if (!repository) return noRepository();
  const { name, error, backups, damage } = repository;
  if (error) return placeholder("bad", `Repository ${name} cannot be read`, sentence(error));
  const damages = damage.map((text) => callout("bad", sentence(text)));
  if (backups.length === 0) {
    const advice = ["No moment can be restored until one is taken, as with ", code("ramctrl backup create"), "."];
    return [damages, placeholder("backups", `Repository ${name} has no backup yet`, advice)];
  }
  return [answer(repository, reading.isOld), damages, axis(repository, reading.data.now)];
}

/** Returns the extent of the restorable periods in one sentence. */
function answer({ periods, gaps }, isOld) {
  if (periods.length === 0) return element("p", { class: "answer bad" }, "No moment can be restored.");
  const bold = (text) => element("strong", {}, text);
  // Periods overlap after a major upgrade, so the one that begins last need not end last.
  const last = periods.reduce((a, b) => (millis(b.until) >= millis(a.until) ? b : a));
  // Times are shown to the second, and the beginning of the first one may not be restorable.
  const from = bold(time(Math.ceil(millis(periods[0].since) / second) * second, exactly));
  const to = bold(last.until_now && !isOld ? "now" : time(last.until, exactly));
  const hasGapWithin = gaps.some((gap) => millis(gap.since) < millis(last.until));
  const exception = hasGapWithin && [", ", element("strong", { class: "bad" }, "except for the gaps")];
  return element("p", { class: "answer" }, "You can go back to any moment from ", from, " to ", to, exception, ".");
}

/** Returns the overview's lines about backups. A line without a name continues the previous one. */
function schedule(lines) {
  const pairs = [];
  for (const { name, text } of lines) {
    if (name || pairs.length === 0) pairs.push([name, []]);
    const [, values] = pairs.at(-1);
    const pieces = colored(text).map((piece) => (typeof piece === "string" ? withCommands(piece) : piece));
    values.push(element("p", {}, pieces.flat()));
  }
  return facts(pairs, "facts schedule");
}
