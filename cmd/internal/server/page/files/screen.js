// When the page is drawn. The whole page is a function of the URL and of the data that has been read, so every change
// of either calls redraw.

let draw = () => {};
let isScheduled = false;

/** Sets the function that draws the page. */
export function drawWith(drawPage) {
  draw = drawPage;
}

/** Draws the page again soon. Several calls in a row draw it once. */
export function redraw() {
  if (isScheduled) return;
  isScheduled = true;
  setTimeout(() => {
    isScheduled = false;
    draw();
  });
}
