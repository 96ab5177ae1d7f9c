// Who blocks whom, on all nodes.
import { post } from "../cluster.js";
import { actionButton, offerChange, openDialog, showContent } from "../dialog.js";
import { element } from "../dom.js";
import { count, counted, second } from "../format.js";
import { panel } from "../panel.js";
import { read } from "../readings.js";
import { badge, callout, code, expandable, list, missingNodes, nothing, scroller } from "../widgets.js";

/** Deeper levels of the tree are not indented further, so that a long queue stays readable. */
const maxIndent = 4;

/** Returns the panel. */
export function blockingPanel() {
  const reading = read("activity/locks", { every: 4 * second, timeout: 20 * second });
  return panel({ id: "blocking", title: "Blocked sessions", reading }, ({ sessions, omitted, missing }) => {
    const items = sessions.map((session) => item(session, reading));
    const none = missing ? "No session is blocked on the nodes that were read." : "No session waits for a lock.";
    return [
      items.length > 0 ? scroller("Who blocks whom", list("rows", items)) : nothing(missing ? "info" : "good", none),
      omitted && element("p", { class: "footnote" }, `${counted(omitted, "more waiting session")} not shown.`),
      missingNodes(missing),
    ];
  });
}

function item(session, reading) {
  const { node, pid, depth, cancel } = session;
  const button =
    cancel &&
    actionButton({
      text: cancel.label,
      label: titleOf(session),
      kind: "small",
      onclick: () => confirmCancel(session, reading),
    });
  const style = { marginLeft: `${Math.min(depth, maxIndent)}rem` };
  const attributes = { class: depth > 0 ? "waiter" : "blocker", style, "data-key": `${node} ${pid}` };
  return element("li", attributes, description(session), button);
}

function titleOf({ pid, cancel }) {
  return cancel.label === "Cancel" ? `Cancel the statement of session ${pid}` : `${cancel.label} session ${pid}`;
}

function description({ node, pid, depth, blocks, summary, user, database, application, client, statement }) {
  const origin = [user, database, application, client, `node ${node}`].filter(Boolean).join(" · ");
  const title = element(
    "p",
    {},
    element("span", { class: "bold" }, pid),
    " ",
    blocks > 0 && badge(depth === 0 ? "bad" : "warn", `blocks ${count(blocks)}`),
    " ",
    summary,
  );
  return element(
    "div",
    { class: "session" },
    title,
    statement && expandable(code(statement)),
    element("p", { class: "faint small" }, origin),
  );
}

/** Opens the dialog. The request names the statement that is shown, so the server rejects it for a later one. */
function confirmCancel(session, reading) {
  const { prompt, note, path, body } = session.cancel;
  openDialog(titleOf(session));
  showContent({ prompt, details: [description(session), note && callout("warn", note)] });
  offerChange(titleOf(session), () => post(path.slice(1), body).finally(() => reading.refresh()));
}
