// A Git commit.
import { element } from "../dom.js";
import { badge, faint } from "../widgets.js";

/** Returns the abbreviated ID of a commit, as ramctrl prints it. */
export const commitId = (id) => element("code", { class: "commit-id", title: id }, id.slice(0, 10));

/** Returns the subject of a commit, with its ID and author below. */
export function commitSummary({ id, subject, author, signer, tag }) {
  const origin = element(
    "p",
    { class: "origin" },
    commitId(id),
    faint(author),
    tag && badge("faint", tag),
    signer && badge("good", `signed by ${signer}`),
  );
  return element("div", { class: "commit" }, element("p", { class: "subject" }, subject), origin);
}
