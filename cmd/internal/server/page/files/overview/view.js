// The Overview: is all well?
import { element } from "../dom.js";
import { conditionsPanel } from "./conditions.js";
import { eventsPanel } from "./events.js";
import { drawLines } from "./lines.js";
import { loadPanel } from "./load.js";
import { picturePanel } from "./picture.js";

/** The view, as main.js describes it. */
export const overviewView = {
  name: "overview",
  title: "Overview",
  path: "/",
  draw: (reading) => [
    element("div", { class: "column" }, picturePanel(reading), eventsPanel(reading)),
    element("div", { class: "column" }, conditionsPanel(reading), loadPanel()),
  ],
  afterDraw: drawLines,
};
