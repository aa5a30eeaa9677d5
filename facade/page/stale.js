// Marks what a screen could not refresh, so that old data never looks current.
import { useMemo } from "preact/hooks";
import { html } from "./elements.js";
import { moment, visible } from "./format.js";
import { serverNow } from "./requests.js";

/**
 * While there is a `reason` why a refresh has failed, say so. The stylesheet then takes the colour out of all that
 * follows in the same element, so put this before the data that is kept on the screen.
 */
export function Stale({ reason }) {
  const since = useMemo(() => new Date(serverNow()).toISOString(), [Boolean(reason)]);
  if (!reason) return null;
  return html`<p class="notice out-of-date" role="alert"><b>Out of date since ${moment(since, true)}:</b> ${visible(reason)}</p>`;
}
