// Icons. Each is one stroked path in a square of 16 units.
import { shape } from "./dom.js";

const circle = "M8 1.75a6.25 6.25 0 1 0 0 12.5a6.25 6.25 0 0 0 0-12.5";

const paths = {
  overview: "M6 2h4v4H6zM1.5 10h4v4h-4zM10.5 10h4v4h-4zM8 6v2M3.5 10V8h9v2",
  changes: "M1 8h4M11 8h4M8 5a3 3 0 1 0 0 6a3 3 0 0 0 0-6",
  backups: "M2.2 9.5A6 6 0 1 0 3 4.7M2.5 1.8v3.2h3.2M8 5v3.3l2.2 1.3",
  activity: "M1 8.5h3l2-6l4 11l2-5h3",
  good: `${circle}M5.3 8.2l1.9 1.9l3.5-3.9`,
  info: `${circle}M8 7.5V11M8 5v.1`,
  warn: "M8 2L1.5 13.5h13zM8 6.5v3M8 11.5v.1",
  bad: `${circle}M8 4.8v3.9M8 11v.1`,
  pending: circle,
  running: "M8 1.75a6.25 6.25 0 1 1-6.25 6.25",
  dropped: `${circle}M5.5 8h5`,
  clock: `${circle}M8 4.8v3.4l2.2 1.3`,
  lock: "M3.5 7h9v7h-9zM5.5 7V4.5a2.5 2.5 0 0 1 5 0V7",
  copy: "M5.5 5.5H14V14H5.5zM10.5 3V2H2v8.5h1",
  refresh: "M13.8 9.5A6 6 0 1 1 13 4.7M13.5 1.8v3.2h-3.2",
  endpoint: "M5.5 1.5v3M10.5 1.5v3M3.5 4.5h9V7a4.5 4.5 0 0 1-9 0zM8 11.5v3",
  arrow: "M2.5 8h11M9.5 4l4 4l-4 4",
};

/** Returns an icon. It is decoration, so the text beside it must carry its meaning. */
export function icon(name) {
  const attributes = { class: `icon icon-${name}`, viewBox: "0 0 16 16", "aria-hidden": "true" };
  return shape("svg", attributes, shape("path", { d: paths[name] }));
}
