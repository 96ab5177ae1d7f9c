// The diagram of the cluster: the endpoint and the primary on top, and each standby below its upstream.
import { buttonFor } from "../actions.js";
import { colored, uncolored } from "../ansi.js";
import { classes, element, shape } from "../dom.js";
import { counted } from "../format.js";
import { icon } from "../icons.js";
import { panel } from "../panel.js";
import { code, facts, faint, gauge, scroller, spoken } from "../widgets.js";

/** Returns the panel for the reading of the overview. lines.js connects its cards. */
export function picturePanel(reading) {
  const tools = element("span", { id: "facts", class: "faint small" }, consensus(reading.data.status));
  return panel({ id: "topology", title: "Nodes", reading, tools }, (overview) => {
    const row = (nodes) =>
      element(
        "div",
        { class: "row" },
        nodes.map((node) => card(node, overview)),
      );
    const lines = shape("svg", { id: "lines", "aria-hidden": "true", "data-drawn-later": true });
    return [
      overview.notes && element("div", { id: "notes" }, overview.notes.split("\n\n").map(note)),
      element("div", { id: "picture" }, lines, endpoint(overview), rowsOf(overview).map(row)),
    ];
  });
}

/** Returns a paragraph of the notes. A table, which begins with titles in capitals, is aligned with spaces. */
function note(text) {
  const [firstLine] = uncolored(text).split("\n");
  const isTable = /^[A-Z ]+$/.test(firstLine);
  if (!isTable) return element("p", {}, colored(text));
  const [firstTitle] = firstLine.trim().split(" ");
  return scroller(`Table by ${firstTitle.toLowerCase()}`, element("pre", {}, colored(text)));
}

function consensus({ term, revision, raft }) {
  const leader = raft.leader ? `Raft leader ${raft.leader}` : "no Raft leader";
  return `Term ${term} · revision ${revision} · ${leader}, ${counted(raft.voters.length, "voter")}`;
}

function endpoint(overview) {
  if (!overview.endpoint) return undefined;
  const problem = overview.status.endpoint?.problem;
  return element(
    "p",
    { id: "endpoint", class: classes(problem && "unhealthy") },
    icon("endpoint"),
    faint("Endpoint"),
    code(overview.endpoint),
    problem && element("span", { class: "bad" }, problem),
  );
}

/** Returns the nodes of an overview. Each has the fields of its status, with those for the page in details. */
export function nodesOf(overview) {
  return overview.status.nodes.map((node, i) => ({ ...node, details: overview.nodes[i] }));
}

/** Returns the nodes in rows, by their depth in the tree of replication. */
function rowsOf(overview) {
  const nodes = nodesOf(overview);
  const top = overview.status.primary || overview.status.failover?.old_primary;
  const upstreams = new Map(nodes.map((node) => [node.name, node.details.upstream]));
  const rows = [];
  for (const node of nodes) {
    // A node without an upstream is one row below the top. The limit ends a cycle.
    let depth = 0;
    for (let name = node.name; name && name !== top && depth < nodes.length; name = upstreams.get(name)) {
      depth++;
    }
    rows[depth] ??= [];
    rows[depth].push(node);
  }
  return rows.filter(Boolean);
}

function card(node, overview) {
  const { name, details } = node;
  const role = roleOf(node, overview.status);
  const site = overview.status.sites?.find(({ nodes }) => nodes.includes(name));
  const attributes = {
    id: `node-${name}`,
    class: `node ${role} ${node.healthy ? "healthy" : "unhealthy"}`,
    "aria-label": `Node ${name}`,
  };
  const title = element(
    "div",
    { class: "title" },
    element("h2", {}, name),
    role !== "unknown" && element("span", { class: "role" }, role.replace("-", " ")),
    element("span", { class: "state" }, colored(details.state)),
  );
  const actions = overview.can_operate ? actionsOn(node, site) : [];
  return element(
    "article",
    attributes,
    title,
    details.address && element("p", { class: "address" }, code(details.address)),
    facts(factsOf(node, site)),
    details.streams && spoken(`Streams from ${details.upstream}`), // others see the line
    details.note && element("p", { class: "faint small" }, colored(details.note)),
    element("div", { class: "gauges" }, details.gauges?.map(gauge)),
    element(
      "div",
      { class: "buttons" },
      actions.map((action) => buttonFor(action, name)),
    ),
  );
}

/** Returns the role to show. For a few seconds after a failover, the last report of the lost node is of a primary. */
function roleOf({ name, role }, status) {
  const isReplaced = role === "primary" && status.primary !== "" && status.primary !== name;
  return isReplaced ? "former-primary" : role;
}

function factsOf(node, site) {
  const { details } = node;
  const isPrimary = node.role === "primary";
  const isStandby = node.role === "standby";
  const isWaiting = isStandby && node.state !== "unreachable" && details.upstream && !details.streams;
  return [
    details.pooler && ["Pooler", details.pooler],
    site && ["Site", site.active ? site.name : `${site.name} (passive)`],
    node.zone && ["Zone", node.zone],
    isPrimary && node.lsn && ["WAL", node.lsn],
    isStandby && ["Replay lag", details.lag],
    isStandby && node.sync && ["Sync", node.sync],
    node.timeline > 0 && ["Timeline", node.timeline],
    isWaiting && ["Waits for", details.upstream],
  ];
}

/** Returns the actions that suit the role of a node. Their previews decide whether they are possible now. */
function actionsOn(node, site) {
  if (node.role === "primary") return ["restart"];
  if (node.role !== "standby") return [];
  const isPassive = site !== undefined && !site.active;
  return node.delay_seconds || isPassive ? ["restart"] : ["switchover", "restart"];
}
