// The topology diagram: the primary on top, and each standby below its upstream, connected by a line.
import { $, element, show } from "./text.js";

const cards = new Map(); // by node name
const narrow = matchMedia("(max-width: 40rem)");
let drawn = [];

// newCard returns the parts of the card of a node. The property whole is the root element.
function newCard(name) {
  const card = {
    name,
    whole: element("article", { "aria-label": `Node ${name}` }),
    role: element("span", { class: "role" }),
    state: element("p", { class: "state" }),
    facts: element("dl"),
    gauges: element("div", { class: "gauges" }),
    note: element("p", { class: "note" }),
    buttons: element("div", { class: "buttons" }),
  };
  const title = element("div", { class: "title" }, element("h2", {}, name), card.role);
  card.whole.append(title, card.state, card.facts, card.gauges, card.note, card.buttons);
  return card;
}

// factsOf returns the details of a node, as label and value pairs.
function factsOf(node, more, site) {
  const facts = [];
  if (site) facts.push(["Site", site.active ? site.name : `${site.name} (passive)`]);
  if (node.zone) facts.push(["Zone", node.zone]);
  if (node.role === "standby") facts.push(["Replay lag", more.lag], ["Sync", node.sync || "-"]);
  if (node.role === "primary") facts.push(["WAL", node.lsn]);
  if (node.timeline) facts.push(["Timeline", String(node.timeline)]);
  if (more.upstream && node.role !== "primary") facts.push([more.streams ? "Streams from" : "Waits for", more.upstream]);
  return facts;
}

function gauge({ name, text, used, high }) {
  const meter = element("meter", { value: used, high, optimum: 0 });
  return element("label", {}, element("span", { class: "faint" }, name), element("span", {}, text), meter);
}

function update(card, node, more, site, buttons) {
  const health = node.healthy ? "healthy" : "unhealthy";
  card.whole.className = `node ${node.role} ${health}`;
  show(card.role, node.role === "unknown" ? "" : node.role);
  show(card.state, more.state);
  show(card.note, more.note);
  const facts = factsOf(node, more, site);
  const text = JSON.stringify(facts);
  if (card.factsShown !== text) {
    card.factsShown = text;
    card.facts.replaceChildren(...facts.map(([name, value]) => element("div", {}, element("dt", {}, name), element("dd", {}, value))));
  }
  card.gauges.replaceChildren(...(more.gauges ?? []).map(gauge));
  buttons(card.buttons, node, site);
}

// depths returns the depth of each node in the replication tree, by name.
function depths(overview) {
  const { status, nodes } = overview;
  const top = status.primary || status.failover?.old_primary;
  const upstream = new Map(nodes.map((n) => [n.name, n.upstream]));
  const depth = (name, seen) => (name === top || seen > nodes.length ? 0 : 1 + (upstream.get(name) ? depth(upstream.get(name), seen + 1) : 0));
  return new Map(nodes.map((n) => [n.name, depth(n.name, 0)]));
}

// draw shows the nodes of an overview. buttons adds a node's action buttons.
export function draw(overview, buttons) {
  const picture = $("picture");
  const focused = document.activeElement;
  const depth = depths(overview);
  const rows = [];
  overview.status.nodes.forEach((node, i) => {
    if (!cards.has(node.name)) cards.set(node.name, newCard(node.name));
    const card = cards.get(node.name);
    const site = overview.status.sites?.find((s) => s.nodes.includes(node.name));
    update(card, node, overview.nodes[i], site, buttons);
    (rows[depth.get(node.name)] ??= []).push(card);
  });
  const wanted = rows.filter(Boolean);
  const layout = JSON.stringify(wanted.map((row) => row.map((card) => card.name)));
  if (picture.layout !== layout) {
    picture.layout = layout;
    picture.querySelectorAll(".row").forEach((row) => row.remove());
    picture.append(...wanted.map((row) => element("div", { class: "row" }, ...row.map((card) => card.whole))));
    if (picture.contains(focused)) focused.focus({ preventScroll: true });
  }
  drawn = overview.nodes.filter((n) => n.upstream && cards.has(n.upstream)).map((n, i) => ({ ...n, sync: overview.status.nodes.find((s) => s.name === n.name).sync }));
  connect();
}

// connect draws the lines between the cards at their current positions.
function connect() {
  const svg = $("picture").querySelector("svg");
  const origin = svg.getBoundingClientRect();
  const place = (name) => cards.get(name).whole.getBoundingClientRect();
  svg.replaceChildren(
    ...drawn.map(({ name, upstream, streams, sync }) => {
      const from = place(upstream);
      const to = place(name);
      const path = document.createElementNS("http://www.w3.org/2000/svg", "path");
      path.setAttribute("d", narrow.matches ? beside(from, to, origin) : between(from, to, origin));
      path.setAttribute("class", streams ? `streams ${sync}` : "broken");
      return path;
    }),
  );
}

// between is a path from the bottom of one card to the top of another. beside connects their left edges.
function between(from, to, origin) {
  const [x1, y1] = [from.left + from.width / 2 - origin.left, from.bottom - origin.top];
  const [x2, y2] = [to.left + to.width / 2 - origin.left, to.top - origin.top];
  const half = (y1 + y2) / 2;
  return `M${x1} ${y1}C${x1} ${half} ${x2} ${half} ${x2} ${y2}`;
}

function beside(from, to, origin) {
  const x = from.left - origin.left + 12;
  const y = to.top - origin.top + 28;
  return `M${x} ${from.bottom - origin.top}V${y - 8}Q${x} ${y} ${x + 8} ${y}H${to.left - origin.left}`;
}

new ResizeObserver(connect).observe($("picture"));
