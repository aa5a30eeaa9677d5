// Makes a double click act once, on every button and link of the page.

/**
 * Drop the second click of a double click, wherever it lands: by then another button, or the next row's link, may be
 * under the pointer. Browsers select text when the mouse button goes down, so a double click still selects.
 *
 * A button with `data-repeats` takes a step that people repeat quickly, such as Older, so each click on it counts.
 */
export function dropSecondClicks() {
  let firstButton = null; // the button that got the first click, if any
  function press(event) {
    if (event.detail < 2) firstButton = event.target.closest("button");
    else if (firstButton) event.preventDefault(); // The focus stays where the button has put it, as in a dialog.
  }
  function click(event) {
    if (event.detail < 2 || (firstButton?.matches("[data-repeats]") && firstButton.contains(event.target))) return;
    event.preventDefault();
    event.stopPropagation();
  }
  addEventListener("mousedown", press, true);
  addEventListener("click", click, true);
}
