// The Overview page: a chart or a number for each pinned search, and the recent changes, all for one time range.
import { useEffect, useMemo, useState } from "preact/hooks";
import { Changes } from "../changes/changes.js";
import { html, Navigation, useTitle } from "../elements.js";
import { Firing } from "../alerts/firing-banner.js";
import { clock, visible } from "../format.js";
import { outlined, plainOutline, useOutline } from "../search/query-outline.js";
import { Range } from "../search/time-range.js";
import { useReport } from "../changes/report.js";
import { Query } from "./save-dialog.js";
import { parametersOf, useSearches } from "./searches.js";
import { Account } from "../signin.js";
import { useOutage } from "../log/refresh.js";
import { Stale } from "../stale.js";
import { ClusterState } from "../cluster/state-badge.js";
import { MarkedChart, Tile } from "../chart/overview-tile.js";
import { read, useView } from "../log/url-state.js";

const FIRST_RANGE = "1d";
const REFRESH_MS = 30000;

/** Show the tile of one pinned search. `time` has the overview's range, and `now` is the time of its last refresh. */
function Pinned({ search, time: { range, from, to, chartsAll }, now, onRange }) {
  const outline = useOutline(search.query);
  const parameters = parametersOf(search, range ? { range } : { from, to, span: chartsAll && "all" });
  const { view, display } = useMemo(() => read(`?${parameters}`), [now]);
  const shown = useMemo(() => outlined(view, outline), [view, outline]);
  function content() {
    const error = view.error || outline.error?.message;
    if (error) return html`<p class="wrong">${visible(error)}</p>`;
    if (outline.isPending) return html`<p>Loading …</p>`;
    return html`<${Tile} view=${shown} display=${display} onRange=${onRange} />`;
  }
  return html`<section aria-label=${search.name}>
    <h2><a href=${`./?${parameters}`}><bdi>${visible(search.name)}</bdi></a></h2>
    <${Query} ...${search} />
    ${content()}
  </section>`;
}

function Tiles({ saved: { searches, error }, time, now, onRange }) {
  if (!searches) return !error && html`<p>Loading …</p>`;
  const pinned = searches.filter((search) => search.pinned);
  if (!pinned.length)
    return html`<p class="unpinned">Nothing is pinned yet. <a href="./">Search the messages</a>, choose Saved, and pin the search.</p>`;
  return pinned.map(
    (search) =>
      html`<${Pinned} key=${JSON.stringify(search)} search=${search} time=${time} now=${now} onRange=${onRange} />`,
  );
}

const queryString = (parameters) => `?${new URLSearchParams(Object.entries(parameters).filter(([, value]) => value))}`;

/** Show the chart of all messages and the report of changes for the overview's range. */
function ChangedLately({ time: { range, from, to }, now, onRange }) {
  const address = queryString({ ...(range ? { range } : { from, to }), view: "changes" });
  const { view, display } = useMemo(() => read(address), [now]);
  const charted = useMemo(() => outlined(view, plainOutline("")), [view]);
  const [firstView] = useState(view); // The report refreshes at its own, slower pace.
  const report = useReport(firstView);
  const open = ({ search, ...span }) => location.assign(`./${queryString({ q: search, ...span })}`);
  return html`<section class="changed-lately" aria-label="What has changed">
    <h2><a href=${`./${address}`}>Changes</a></h2>
    <${MarkedChart} view=${charted} display=${display} changes=${report.answer?.changes} onRange=${onRange} />
    <${Changes} view=${view} report=${report} onChoose=${open} />
  </section>`;
}

function Sections(properties) {
  return html`<${Tiles} ...${properties} /><${ChangedLately} ...${properties} />`;
}

/** The time of the last refresh, and a function that refreshes now. A hidden tab refreshes when it is shown again. */
function useRefreshTime(view) {
  const [tick, setTick] = useState(0);
  const refresh = () => document.hidden || setTick((last) => last + 1);
  useEffect(() => {
    const timer = setInterval(refresh, REFRESH_MS);
    document.addEventListener("visibilitychange", refresh);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", refresh);
    };
  }, [view]);
  return [useMemo(Date.now, [view, tick]), refresh];
}

export function Overview() {
  useMemo(() => history.replaceState(null, "", location.search || `?range=${FIRST_RANGE}`), []);
  const [time, , go] = useView();
  const { range, from, to } = time;
  const [now, refresh] = useRefreshTime(time);
  const saved = useSearches(now);
  const failure = useOutage() || saved.error?.message;
  // "Any time" needs a parameter, because a URL without any means FIRST_RANGE.
  const choose = (next) => go({ ...next, chartsAll: !next.range && !next.from });
  // Choosing the range again empties all tiles, so it is done only if the server is there to fill them.
  const reload = () => saved.reload().then(() => choose({ range, from, to }), refresh);
  useTitle("Overview");
  return html`
    <header><${Navigation} current="Overview" /><${ClusterState} /><${Account} /></header>
    <${Firing} />
    <main class="overview">
      <div class="overview-tools">
        <h1>Overview</h1>
        <small>${failure ? "Trying again" : `Updated ${clock(now)},`} every ${REFRESH_MS / 1000} s</small>
        <${Range} view=${time} onRange=${choose} />
        <button type="button" onClick=${reload}>Refresh</button>
      </div>
      <${Stale} reason=${failure} />
      ${time.error ? html`<p class="wrong" role="alert">${time.error}</p>` : html`<${Sections} key=${time} saved=${saved} time=${time} now=${now} onRange=${choose} />`}
    </main>`;
}
