// The change that has not been applied yet, and its approval.
import { post } from "../cluster.js";
import { actionButton, markDangerous, offerChange, openDialog, showContent } from "../dialog.js";
import { element } from "../dom.js";
import { ago, capital, minute, sentence } from "../format.js";
import { panel } from "../panel.js";
import { read } from "../readings.js";
import { badge, callout, code, facts, faint, list, nothing, part, time } from "../widgets.js";
import { commitId, commitSummary } from "./commit.js";
import { diff } from "./diff.js";
import { destructiveStatements, effect, planParts } from "./plan.js";

/** Returns the panel for the reading of the overview. */
export function waitingPanel(overviewReading) {
  const { pending: subject, status } = overviewReading.data;
  const title = "Next change";
  if (!subject) {
    return panel({ id: "next", title, reading: overviewReading }, () => [
      nothingWaits(status),
      sourceFacts(status.source),
    ]);
  }
  // The route checks the hosts, so it is not polled. The overview shows when its result has changed.
  const reading = read("pending", { subject, timeout: 2 * minute });
  const pending = reading.data;
  const tools = pending?.title && [
    faint("Planned ", time(reading.readAt, ago)),
    badge(pending.tone || "info", pending.title),
  ];
  return panel({ id: "waiting", title, reading, tools }, () => {
    return [pending.kind ? description(reading, status.source) : nothingWaits(status), sourceFacts(status.source)];
  });
}

function nothingWaits(status) {
  if (!status.raft.has_quorum) return nothing("warn", "Without a quorum, it is unknown whether a change is waiting.");
  if (status.source?.state === "unreachable") {
    return callout("warn", "New commits cannot be fetched. ", sentence(status.source.reason));
  }
  return nothing("good", "No change is waiting.");
}

function description(reading, source) {
  const { commit, by, reasons, summary, caveat, plan, approval, command, tone } = reading.data;
  const mayApprove = approval && !reading.isOld;
  const head = element(
    "div",
    { class: "waiting-head" },
    commit && commitSummary(commit),
    by && element("p", { class: "subject" }, `An edit of the spec file on ${by}`),
    mayApprove && actionButton({ text: "Approve", kind: "main", onclick: () => confirmApproval(reading) }),
  );
  const awaitsApproval = source?.state === "awaiting_approval";
  const question = awaitsApproval ? "Why it needs approval" : "Why it has not been applied";
  const reason = (text) => element("p", {}, sentence(text));
  return [
    head,
    summary && element("p", {}, sentence(summary)),
    caveat && callout("info", caveat),
    command && !approval && nextStep(command, awaitsApproval),
    part(question, reasons.length > 0 && callout(tone || "info", reasons.map(reason))),
    plan && planParts(plan),
  ];
}

/** Returns the command that moves the change on, for a user who has no button for it. */
function nextStep(command, awaitsApproval) {
  if (awaitsApproval) return nothing("lock", "Only an admin can approve it: ", code(command));
  return nothing("arrow", "Next step: ", code(command));
}

/** Opens the dialog. The request is taken from the same response as the text, even if a newer one arrives. */
function confirmApproval(reading) {
  const { commit, plan, reasons, summary, approval } = reading.data;
  const reason = (text) => effect({ text });
  openDialog("Approve this commit");
  showContent({
    prompt: "The approval covers only this commit and these effects. A later commit needs its own.",
    details: [
      commitSummary(commit),
      part("Why it needs approval", list("effects", reasons.map(reason))),
      part("Effects", list("effects", (plan?.effects ?? []).map(effect))),
      part("What is destroyed", destructiveStatements(plan)),
      part("Changes to the spec", diff(plan?.changes)),
      summary && element("p", { class: "bold" }, sentence(summary)),
    ],
  });
  offerChange("Approve", () => post("source/approve", approval).finally(() => reading.refresh()));
  if (plan?.summary?.destructive) markDangerous();
}

function sourceFacts(status) {
  if (!status) return element("p", { class: "footnote" }, "This cluster follows no Git repository.");
  const pairs = [
    ["Repository", code(status.url)],
    ["Follows", capital(status.ref)],
    status.path !== "." && ["Path", code(status.path)],
    status.commit && ["Applied", commitId(status.commit)],
    status.fetched_at && ["Fetched", time(status.fetched_at, ago)],
  ];
  return facts(pairs, "facts source");
}
