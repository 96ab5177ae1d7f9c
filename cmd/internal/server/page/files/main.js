// The live page: logs in, polls the cluster's status, and streams its events.
import { $, element, show } from "./text.js";
import { ResponseError, NoResponseError, currentHost, switchBack, follow, usesOtherNode, setNodes, get, token, switchToNext } from "./cluster.js";
import { draw } from "./picture.js";
import { drawGraphs } from "./graphs.js";
import { fill } from "./actions.js";

const interval = 2000; // milliseconds between polls when there are no events
const maxEvents = 200;

let session = 0; // counts logins, so that the loops of an earlier one end
let lastEvent = 0;
let lastResponse = null; // when the cluster last responded
let wake = () => {};
let waking = false; // set while wakeSoon has a poll scheduled

const pause = (time) => new Promise((done) => setTimeout((wake = done), time));

function showPage(loggedIn) {
  const changed = $("cluster").hidden === loggedIn;
  $("login").hidden = loggedIn;
  $("cluster").hidden = !loggedIn;
  if (changed) $(loggedIn ? "name" : "token").focus(); // the focused element is hidden now
}

function logOut(reason) {
  session++;
  token.forget();
  showPage(false);
  $("dialog").close();
  show($("login-error"), reason);
  $("token").value = "";
  $("token").focus();
}

function logIn() {
  session++;
  lastEvent = 0;
  $("events").replaceChildren();
  watch(session);
  listen(session);
}

// watch polls and displays the status until the next login or logout.
async function watch(mine) {
  while (mine === session) {
    try {
      if (usesOtherNode()) switchBack();
      const overview = await get(`overview?zone=${-new Date().getTimezoneOffset()}`);
      if (mine !== session) return;
      lastResponse = new Date();
      showOverview(overview);
      showConnection();
    } catch (error) {
      if (mine !== session) return;
      if (error.isStale) continue;
      if (error.status === 401 || error.status === 403) return logOut(error.message);
      showError(error);
      if (!(error instanceof ResponseError || error instanceof NoResponseError)) throw error;
      if (error instanceof NoResponseError) switchToNext();
      await pause(500);
      continue;
    }
    await pause(document.hidden ? 10 * interval : interval);
  }
}

// wakeSoon polls after an event. All open pages receive the event together, when the leader is busiest, so
// each adds a random delay. Hidden pages poll when they become visible.
function wakeSoon() {
  if (waking) return;
  waking = true;
  setTimeout(
    () => {
      waking = false;
      if (!document.hidden) wake();
    },
    300 + 1000 * Math.random(),
  );
}

async function listen(mine) {
  while (mine === session) {
    await follow(lastEvent, (event) => {
      if (mine !== session || event.seq <= lastEvent) return;
      lastEvent = event.seq;
      showEvent(event);
      wakeSoon();
    }).catch(() => {}); // watch reports errors
    await new Promise((done) => setTimeout(done, 1000));
  }
}

// showConnection shows a notice while the page uses a node other than the one that served it.
function showConnection() {
  $("cluster").classList.remove("stale");
  $("connection").hidden = !usesOtherNode();
  show($("connection"), usesOtherNode() ? `${location.host} is not responding. This page is using ${currentHost()} until it recovers.` : "");
}

function showError(error) {
  if (!(error instanceof ResponseError || error instanceof NoResponseError)) error.message = `This page has failed; reload it: ${error.message}`;
  if (error.status === 404) error.message = "The leader's ramd is an older version without the live page: finish the upgrade";
  if (lastResponse === null) {
    showPage(false);
    show($("login-error"), error instanceof NoResponseError ? `${currentHost()} is not responding. Retrying…` : error.message);
    return;
  }
  const since = `Last updated ${moment(lastResponse)}.`;
  $("cluster").classList.add("stale");
  $("connection").hidden = false;
  const trouble = error instanceof NoResponseError ? `${currentHost()} is not responding. Trying another node…` : `${error.message}.`;
  show($("connection"), `${trouble} ${since}`);
}

function showOverview(overview) {
  const { status } = overview;
  showPage(true);
  document.title = `${status.cluster} · ram`;
  show($("name"), status.cluster);
  show($("verdict"), overview.verdict);
  setNodes(overview.nodes.map((n) => n.api));
  const operates = overview.can_operate;
  fill($("actions"), operates ? [status.paused ? "resume" : "pause", ...(overview.backups.length ? ["backup"] : [])] : []);
  draw(overview, (place, node, site) => {
    const promotable = node.role === "standby" && !node.delay_seconds && (site?.active ?? true);
    const possible = promotable ? ["switchover", "restart"] : ["primary", "standby"].includes(node.role) ? ["restart"] : [];
    fill(place, operates ? possible : [], node.name);
  });
  showConditions(status.conditions ?? []);
  drawGraphs(overview.samples ?? []);
  const { raft } = status;
  show($("facts"), `Term ${status.term} · revision ${status.revision} · Raft leader ${raft.leader || "none"}, ${raft.voters.length} voters`);
  show($("notes"), overview.notes);
  $("notes").hidden = !overview.notes;
  show($("plan"), overview.plan);
  show($("source"), overview.source);
  $("source-section").hidden = !overview.source;
  show($("history"), overview.history || "No spec has been applied yet.");
  showBackups(overview.backups);
  show($("who"), `Logged in with the token ${overview.token}.`);
}

function showConditions(conditions) {
  const place = $("conditions");
  const text = JSON.stringify(conditions);
  if (place.shown === text) return;
  place.shown = text;
  place.hidden = !conditions.length;
  const expanded = place.querySelector("details[open]") !== null;
  place.replaceChildren(...conditions.map((condition) => conditionItem(condition, expanded)));
}

function conditionItem({ code, node, severity, since, message, remedy, detail }, expanded) {
  const color = { warning: "warn", error: "bad" }[severity] || "faint";
  const label = element("span", { class: `bold ${color}` }, severity === "info" ? "notice" : severity);
  const tag = element("code", { class: "faint" }, since ? `${code}, since ${moment(new Date(since))}` : code);
  const body = element("div", {}, element("p", {}, node ? `node ${node}: ${message} ` : `${message} `, tag));
  if (remedy) body.append(element("p", { class: "info" }, `→ ${remedy}`));
  if (detail) body.append(element("details", expanded ? { open: "" } : {}, element("summary", {}, "Details"), detail));
  return element("li", {}, label, body);
}

function showBackups(lines) {
  const place = $("backups");
  const text = JSON.stringify(lines);
  if (place.shown === text) return;
  place.shown = text;
  place.replaceChildren(
    ...lines.flatMap(({ name, text }) => {
      const value = element("dd");
      show(value, text);
      return name ? [element("dt", {}, name), value] : [value];
    }),
  );
  if (!lines.length) place.append(element("dd", {}, "The spec has no repository for backups."));
}

// moment formats a time, with the date unless it is today.
function moment(at) {
  const time = { hour: "2-digit", minute: "2-digit", hourCycle: "h23" };
  if (at.toDateString() === new Date().toDateString()) return at.toLocaleTimeString([], { ...time, second: "2-digit" });
  return at.toLocaleString([], { month: "short", day: "numeric", ...time });
}

function showEvent(event) {
  const at = new Date(event.at);
  const time = element("time", { datetime: event.at, title: at.toLocaleString() }, moment(at));
  const what = element("span", { class: { warning: "warn", error: "bad" }[event.severity] || "" }, (event.severity === "info" ? "" : `${event.severity}: `) + event.message);
  const item = element("li", {}, time, what);
  if (event.reason) item.append(element("span", { class: "faint" }, event.reason));
  const list = $("events");
  list.prepend(item);
  while (list.children.length > maxEvents) list.lastChild.remove();
}

$("login").querySelector("form").addEventListener("submit", (submitted) => {
  submitted.preventDefault();
  show($("login-error"), "");
  lastResponse = null;
  token.set($("token").value.trim());
  logIn();
});
$("logout").addEventListener("click", () => {
  token.forget();
  location.reload(); // discards all cluster data
});
document.addEventListener("visibilitychange", () => document.hidden || wake());

if (token.get()) logIn();
else logOut("");
