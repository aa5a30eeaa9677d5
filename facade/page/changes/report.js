// Loads the report of what has changed in a view from /v1/changes, and keeps it up to date.
import { useEffect, useState } from "preact/hooks";
import { isFinal, jsonOf, serverNow } from "../requests.js";
import { zone } from "../format.js";
import { isSearchable } from "../search/query-outline.js";
import { urlOf } from "../search/query-builder.js";
import { costMs } from "../log/refresh.js";
import { upToDate } from "../log/url-state.js";

const REFRESH_MS = 60000; // A report also reads earlier days, so it does not follow each new message.
const REST = 50; // The pause is at least this many times as long as the request took.

/**
 * Request the report repeatedly, and call `onResult` with `{ answer }` or `{ error }` each time. It stops when `signal`
 * aborts, the range lies in the past, or a retry is useless.
 */
export async function watchReport(view, signal, onResult, isVisible = () => !document.hidden) {
  const pause = (duration) => new Promise((resume) => setTimeout(resume, duration));
  while (!signal.aborted) {
    const began = performance.now();
    const hasEnded = view.to && Date.parse(view.to) < serverNow() - REFRESH_MS; // The last lines may arrive late.
    const result = await jsonOf(urlOf("changes", upToDate(view), { tz: zone(), ignored: view.ignored }), {
      signal,
    }).then(
      (answer) => ({ answer }),
      (error) => ({ error }),
    );
    if (signal.aborted) return;
    onResult(result);
    if (result.error ? isFinal(result.error) : hasEnded) return;

    await pause(Math.max(REFRESH_MS, REST * costMs(began)));
    while (!isVisible() && !signal.aborted) await pause(1000);
  }
}

/**
 * The `answer` or `error` for a view, and `reload`. An answer outlasts the error of an outage. It also stays when it is
 * no longer wanted, for the chart's marks.
 */
export function useReport(view, isWanted = true) {
  const [last, setLast] = useState({});
  const [round, setRound] = useState(0);
  const [showsIgnored, setShowsIgnored] = useState(false);
  useEffect(() => {
    if (!isWanted || !isSearchable(view)) return undefined;
    const stopped = new AbortController();
    watchReport({ ...view, ignored: showsIgnored && "show" }, stopped.signal, (result) =>
      setLast((earlier) => {
        const keepsAnswer = result.error && !isFinal(result.error) && earlier.view === view && earlier.round === round;
        return { result: { ...(keepsAnswer && earlier.result), ...result }, view, round };
      }),
    );
    return () => stopped.abort();
  }, [view, isWanted, round]);
  const isCurrent = last.view === view && last.round === round;
  const reload = () => setRound((before) => before + 1);
  function toggleIgnored() {
    setShowsIgnored(!showsIgnored);
    reload();
  }
  return { ...(isCurrent && last.result), reload, showsIgnored, toggleIgnored };
}
