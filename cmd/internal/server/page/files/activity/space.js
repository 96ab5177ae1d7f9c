// The free space of each node, and what retains its WAL.
import { classes, element } from "../dom.js";
import { bytes, capital, second } from "../format.js";
import { icon } from "../icons.js";
import { panel } from "../panel.js";
import { read } from "../readings.js";
import { badge, bar, faint, list, missingNodes, remedyLine } from "../widgets.js";

/** Returns the panel. */
export function spacePanel() {
  const reading = read("activity/disks", { every: 10 * second });
  return panel({ id: "space", title: "Free space and WAL", reading }, ({ nodes, missing }) => [
    list("disks", nodes.flatMap(fileSystems)),
    nodes.length > 0 && element("div", { id: "wal" }, retention(nodes)),
    missingNodes(missing),
  ]);
}

function fileSystems({ node, file_systems: systems }) {
  return systems.map(({ contents, size_bytes: size, free_bytes: free, used, low }) => {
    return element(
      "li",
      { class: classes(low && "low") },
      element("span", {}, element("span", { class: "bold" }, node), " ", faint(contents)),
      bar(used),
      element(
        "span",
        { class: "number" },
        low && badge("bad", "low"),
        ` ${bytes(free)} free`,
        faint(` of ${bytes(size)}`),
      ),
    );
  });
}

function retention(nodes) {
  const measured = nodes.filter((node) => node.wal_bytes !== undefined);
  const sizes = measured.map(({ node, wal_bytes: size }) => `${bytes(size)} on ${node}`).join(", ");
  const holders = nodes.flatMap(({ node, retained }) => retained.map((holder) => holderItem(node, holder)));
  const summary = element(
    "p",
    {},
    `WAL: ${sizes || "not measured"}. `,
    holders.length === 0 && measured.length > 0 && faint("No WAL is held back for a slot or the archive."),
  );
  return [summary, list("rows", holders)];
}

function holderItem(node, { holder, bytes: size, remedy }) {
  const description = element(
    "div",
    {},
    element("p", {}, element("span", { class: "bold" }, bytes(size)), ` on ${node}: ${holder}`),
    remedy && remedyLine(capital(remedy)),
  );
  return element("li", {}, icon(remedy ? "warn" : "info"), description);
}
