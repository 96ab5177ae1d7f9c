// The web interface. It formats and draws what the routes of the API return, and makes no decisions about the cluster.
//
// A view is an object with a name, a title, a path and these functions:
//
// - draw(reading) returns its elements for the reading of the overview. It reads further routes with readings.js.
// - afterDraw(overview), if present, adds what depends on the positions of those elements.
// - news(overview), if present, returns the reason why the view needs attention, if there is one.
import { activityView } from "./activity/view.js";
import { backupsView } from "./backups/view.js";
import { changesView } from "./changes/view.js";
import { $, element, render } from "./dom.js";
import { drawHeader } from "./header.js";
import { overviewView } from "./overview/view.js";
import { track } from "./readings.js";
import { drawWith, redraw } from "./screen.js";
import { readOverview } from "./session.js";
import { placeholder } from "./widgets.js";

// page.go serves the page at the paths of these views.
const views = [overviewView, changesView, backupsView, activityView];

function drawPage() {
  const reading = readOverview();
  if (reading?.data) {
    const view = views.find(({ path }) => path === location.pathname) ?? overviewView;
    drawHeader(reading, views, view);
    showScreen("cluster");
    drawView(view, reading);
    return;
  }
  // After a reload, the prompt for a token must not appear while the stored token is being checked.
  const isResuming = reading && !reading.error && $("login").hidden;
  showScreen(isResuming ? "connecting" : "login");
}

function drawView(view, reading) {
  try {
    render($("view"), element("div", { id: `view-${view.name}`, class: "view" }, view.draw(reading)));
    view.afterDraw?.(reading.data);
  } catch (error) {
    // Leaving the previous content on the screen would present it as current.
    const advice = "Reload the page. If ramd is being upgraded, finish the upgrade first.";
    render($("view"), placeholder("bad", "This view could not be drawn", `${advice} (${error.message})`));
    throw error;
  }
}

/** The IDs of the screens, of which one is visible, and of the element in each that receives the focus. */
const screens = { connecting: "connecting", login: "token", cluster: "name" };

function showScreen(wanted) {
  if (!$(wanted).hidden) return;
  for (const id of Object.keys(screens)) {
    $(id).hidden = id !== wanted;
  }
  $(screens[wanted]).focus();
}

drawWith(() => track(drawPage));
addEventListener("resize", redraw);
redraw();
