// The statements with the largest total time.
import { parameter } from "../address.js";
import { copyable } from "../copy.js";
import { element } from "../dom.js";
import { count, counted, dateAndClock, decimal, duration, second, sentence, share } from "../format.js";
import { panel } from "../panel.js";
import { read, withQuery } from "../readings.js";
import { badge, bar, callout, choice, code, expandable, faint, placeholder, table } from "../widgets.js";

/** For how many seconds the choice "Right now" watches the server. */
const watchSeconds = 5;

const isWatching = () => parameter("statements") === "now";

/** Returns the reading for a node, or for the primary if node is undefined. options are those of read. */
export function readStatements(node, options) {
  const watch = isWatching() ? `${watchSeconds}s` : undefined;
  return read(withQuery("activity/statements", { node, watch }), { ...options, timeout: 40 * second });
}

const columns = [
  { title: "Statement", class: "wide", cell: statement },
  { title: "Total time", class: "number", cell: (row) => [duration(row.total_ms), bar(row.share)] },
  { title: "Share", class: "number optional", cell: (row) => share(row.share) },
  { title: "Calls", class: "number", cell: (row) => count(row.calls) },
  { title: "Mean", class: "number", cell: mean },
];

/** Returns the panel for the reading of readStatements. */
export function statementsPanel(reading) {
  const options = [
    [undefined, "In total"],
    ["now", "Right now"],
  ];
  const tools = choice({ label: "Period", name: "statements", options, current: isWatching() ? "now" : undefined });
  const progress = isWatching() ? `Watching the server for ${watchSeconds} seconds…` : undefined;
  return panel({ id: "statements", title: "Top statements", reading, tools, progress }, (response) => {
    if (response.state !== "ok") return instructions(response);
    if (response.statements.length === 0)
      return placeholder("activity", "No statements", `None has ended ${period(response)}.`);
    const keyOf = ({ id, database, user }) => `${id} ${database} ${user}`;
    return [
      table({ label: "Statements by total time", columns, rows: response.statements, keyOf }),
      footnote(response),
    ];
  });
}

/** Returns where and when the statements were counted, as in "on node a within 5 seconds". */
function period({ node, since, watch_seconds: seconds }) {
  if (seconds) return `on node ${node} within ${decimal(seconds)} seconds`;
  return `on node ${node} since ${since ? dateAndClock(since) : "its statistics were reset"}`;
}

function footnote(response) {
  const literals = !response.literals && " Only an admin sees their literals.";
  return element("p", { class: "footnote" }, `These statements ended ${period(response)}.`, literals);
}

function instructions({ message, remedy, snippet }) {
  return [
    callout("info", sentence(message)),
    remedy && element("p", {}, remedy),
    snippet && copyable({ id: "snippet", label: "Copy the lines for the spec", text: snippet }),
  ];
}

function statement(row) {
  const origin = element(
    "p",
    { class: "faint small" },
    `${row.user} on ${row.database} · ${counted(row.rows, "row")} `,
    row.slowdown && badge("bad", `${decimal(row.slowdown)}× slower than before`),
  );
  return [expandable(code(row.statement)), origin];
}

function mean(row) {
  const earlier = row.slowdown && element("p", { class: "small" }, faint(`was ${duration(row.earlier_mean_ms)}`));
  return [duration(row.mean_ms), earlier];
}
