// The Changes view: what is about to change, and what has?
import { element } from "../dom.js";
import { driftPanel } from "./drift.js";
import { historyPanel } from "./history.js";
import { rolloutPanel } from "./rollout.js";
import { waitingPanel } from "./waiting.js";

/** The view, as main.js describes it. */
export const changesView = {
  name: "changes",
  title: "Changes",
  path: "/changes",
  draw,
  news: (overview) => overview.pending && "a change is waiting",
};

const isRollingOut = (overview) => overview.rollout?.state === "running";

function draw(reading) {
  const present = [waitingPanel(reading), reading.data.rollout && rolloutPanel(reading)];
  // A long plan must not push a rollout that is in progress off the screen.
  if (reading.data.pending && isRollingOut(reading.data)) present.reverse();
  return [
    element("div", { class: "column" }, present),
    element("div", { class: "column" }, historyPanel(reading), driftPanel(reading)),
  ];
}
