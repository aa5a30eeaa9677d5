// Makes a double click act once, on every button and link of the page.

/**
 * Drop the second click of a double click, wherever it lands: by then another button, or the next row's link, may be
 * under the pointer. Browsers select text when the mouse button goes down, so a double click still selects.
 */
export function dropSecondClicks() {
  let beganOnButton = false;
  function press(event) {
    if (event.detail < 2) beganOnButton = Boolean(event.target.closest("button"));
    else if (beganOnButton) event.preventDefault(); // The focus stays where the button has put it, as in a dialog.
  }
  function click(event) {
    if (event.detail < 2) return;
    event.preventDefault();
    event.stopPropagation();
  }
  addEventListener("mousedown", press, true);
  addEventListener("click", click, true);
}
