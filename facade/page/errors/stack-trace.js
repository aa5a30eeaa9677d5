// Shows a stack trace of GET /v1/error: the root cause first, and in each exception the innermost call first. The
// application's frames are in sight, and each run of library frames is folded.
import { html } from "../elements.js";
import { number, visible } from "../format.js";

const SHOWN_FRAMES = 8; // The frames after this many unfolded ones are folded too, as in a deep recursion.

/** Divide frames into groups, each with its `frames` and whether it `isFolded`. */
export function frameGroups(frames) {
  const groups = [];
  let shownCount = 0;
  for (const frame of frames) {
    const isFolded = shownCount >= SHOWN_FRAMES || !frame.in_app;
    if (!isFolded) shownCount += 1;
    if (groups.at(-1)?.isFolded !== isFolded) groups.push({ isFolded, frames: [] });
    groups.at(-1).frames.push(frame);
  }
  return groups;
}

const indentOf = (lines) =>
  lines.reduce((least, line) => (line.trim() ? Math.min(least, line.search(/\S/)) : least), Infinity);

/** Return the source code that was printed below a frame, without its common indentation; "" if there is none. */
export function sourceOf({ path, text }) {
  const lines = text.trimEnd().split(/\r?\n/);
  const place = path ? lines.findIndex((line) => line.includes(path)) : -1;
  const source = place < 0 ? [] : lines.slice(place + 1);
  const indent = indentOf(source);
  return source.map((line) => line.slice(indent)).join("\n");
}

/** Return the innermost frame of the application, which is where a fix usually begins; undefined if there is none. */
export const culpritOf = (stack) => stack?.exceptions.flatMap(({ frames }) => frames).find((frame) => frame.in_app);

/** The file, line and function of a frame, or its text if the server could not read these from it. */
export function Place({ frame }) {
  if (!frame.path) return html`<bdi>${visible(frame.text.trim())}</bdi>`;
  const nameStart = Math.max(frame.path.lastIndexOf("/"), frame.path.lastIndexOf("\\")) + 1;
  const [folder, name] = [frame.path.slice(0, nameStart), frame.path.slice(nameStart)].map(visible);
  const column = frame.column && html`<span class="dim">:${frame.column}</span>`;
  return html`<bdi><span class="dim">${folder}</span><b>${name}${frame.line !== null && `:${frame.line}`}</b>${column}</bdi>
    ${frame.function && html` <span class="dim">in</span> <bdi>${visible(frame.function)}</bdi>`}`;
}

/** The numbered lines around a frame's own line, without their common indentation, and the frame's local variables. */
function Surroundings({ frame: { line, source, variables, minified } }) {
  const indent = indentOf(source.map(({ text }) => text));
  const row = (each) =>
    html`<li aria-current=${each.line === line && "location"}><span>${each.line}</span><bdi>${visible(each.text.slice(indent))}</bdi></li>`;
  const variable = ({ name, value }) =>
    html`<div><dt><bdi>${visible(name)}</bdi></dt><dd><bdi>${visible(value)}</bdi></dd></div>`;
  return html`
    ${source.length > 0 && html`<ol class="source" aria-label="Source code">${source.map(row)}</ol>`}
    ${minified && html`<p class="dim minified">Minified: <bdi>${visible(minified)}</bdi></p>`}
    ${variables.length > 0 && html`<dl class="variables" aria-label="Local variables">${variables.map(variable)}</dl>`}`;
}

/** A frame of a Sentry event opens to show its surroundings. That of the culprit is open at first. */
function Call({ frame, isCulprit }) {
  const source = sourceOf(frame);
  const place = html`<${Place} frame=${frame} />`;
  if (!frame.source.length && !frame.variables.length && !frame.minified)
    return html`${place}${source && html`<pre>${visible(source)}</pre>`}`;
  return html`<details class="surroundings" open=${isCulprit}>
    <summary>${place}${source && html`<code><bdi>${visible(source)}</bdi></code>`}</summary>
    <${Surroundings} frame=${frame} />
  </details>`;
}

function Frames({ frames, culprit }) {
  return frames.map(
    (frame) => html`<li class="call ${frame.in_app ? "in-app" : "library"} ${frame === culprit ? "culprit" : ""}">
      <${Call} frame=${frame} isCulprit=${frame === culprit} />
    </li>`,
  );
}

function FoldedFrames({ frames }) {
  const adjective = frames.some((frame) => frame.in_app) ? "more" : "library";
  return html`<li class="folded-calls"><details>
    <summary>${number(frames.length)} ${adjective} ${frames.length === 1 ? "frame" : "frames"}</summary>
    <ol><${Frames} frames=${frames} /></ol>
  </details></li>`;
}

function Exception({ exception: { type, message, frames }, role, untyped, culprit }) {
  const group = ({ isFolded, frames }) =>
    html`<${isFolded ? FoldedFrames : Frames} frames=${frames} culprit=${culprit} />`;
  return html`<li class="exception">
    <h3>${role && html`<small>${role}</small> `}<bdi>${visible(type) || untyped}</bdi></h3>
    ${message && html`<p><bdi>${visible(message)}</bdi></p>`}
    ${frames.length > 0 && html`<ol class="calls" aria-label="Calls, innermost first">${frameGroups(frames).map(group)}</ol>`}
  </li>`;
}

export function StackTrace({ stack }) {
  const culprit = culpritOf(stack);
  const causes = stack.exceptions.filter(({ beside }) => !beside).length;
  const roleAt = (index) => (index >= causes ? "Also" : causes > 1 && (index === 0 ? "Root cause" : "Which led to"));
  return html`<ol class="stack" aria-label="Stack trace, root cause first">
    ${stack.exceptions.map((exception, index) => html`<${Exception} exception=${exception} role=${roleAt(index)} untyped=${stack.text ? "Error" : "Sent from"} culprit=${culprit} />`)}
  </ol>`;
}
