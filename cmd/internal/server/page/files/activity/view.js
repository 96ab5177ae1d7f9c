// The Activity view: why is it slow, and what fills the disk?
import { parameter } from "../address.js";
import { element } from "../dom.js";
import { refresher } from "../panel.js";
import { choice } from "../widgets.js";
import { blockingPanel } from "./blocking.js";
import { sessionsPanel } from "./sessions.js";
import { readSizes, sizesPanel } from "./sizes.js";
import { spacePanel } from "./space.js";
import { readStatements, statementsPanel } from "./statements.js";

/** The view, as main.js describes it. */
export const activityView = { name: "activity", title: "Activity", path: "/activity", draw };

function draw(overviewReading) {
  const overview = overviewReading.data;
  // Without a node, the routes describe the primary, so their data is void once there is another one.
  const node = parameter("node") || undefined;
  const options = { subject: node ?? overview.status.primary, isCostly: true };
  const statements = readStatements(node, options);
  const sizes = readSizes(node, options);
  const refresh = refresher("refresh", "Statements and sizes read at", [statements, sizes]);
  const tools = element("div", { class: "tools" }, refresh);
  return [
    element("div", { class: "toolbar" }, nodeChoice(overview, node), tools),
    element("div", { class: "column" }, sessionsPanel(node), statementsPanel(statements)),
    element("div", { class: "column" }, blockingPanel(), spacePanel(), sizesPanel(sizes)),
  ];
}

function nodeChoice({ nodes, status }, current) {
  // A witness has no address, because it runs no server.
  const standbys = nodes.filter(({ name, address }) => address && name !== status.primary);
  const options = [
    [undefined, status.primary ? `Primary (${status.primary})` : "Primary"],
    ...standbys.map(({ name }) => [name, `Node ${name}`]),
  ];
  return choice({ label: "Node", name: "node", options, current: current === status.primary ? undefined : current });
}
