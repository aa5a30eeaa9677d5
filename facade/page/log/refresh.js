// Hooks that keep server responses up to date.
import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { isFinal, jsonOf } from "../requests.js";

const REFRESH_MS = 2000; // shortest pause before new messages are included
const TIMEOUT_MS = 15000; // of a polled request
const REST = 20; // the pause is at least so many times as long as the request took
export const NO_SEARCHES = { Prefer: "return=minimal" }; // the server then does not search the log for warnings of rules

let outageEnd = 0; // of the last outage, by `performance.now()`; Infinity while it lasts

/**
 * How long a request has kept the server busy, which sets the pause before the next one. Waiting out an outage does not
 * count: a server that was frozen for a minute would otherwise leave the screen behind for 20 minutes.
 */
export const costMs = (began) => (outageEnd > began ? 0 : performance.now() - began);

/**
 * Calls `load` with a function that requests a URL: after the bars, and again when the matches change.
 * `key` stands for all else that the answer depends on; nothing is loaded while it is empty. The start of a range
 * moves, so `load` reads `counts.view` anew, and the key does not contain it.
 *
 * Returns `answer` or `error`. They are `stale` while they belong to earlier counts or another key.
 */
export function useAnswer(counts, key, load) {
  const [last, setLast] = useState({});
  const isReady = counts.done || Boolean(counts.error);
  useEffect(() => {
    if (!isReady || !key) return undefined;
    const stopped = new AbortController();
    let [timer, loadedFor] = [0, null];
    async function refresh() {
      const began = performance.now();
      const matches = `${counts.total()} since ${counts.view.from}`;
      if (loadedFor !== matches) {
        loadedFor = matches;
        const result = await load((url) => jsonOf(url, { signal: stopped.signal })).then(
          (answer) => ({ answer }),
          (error) => {
            if (error.status !== 400) loadedFor = null; // an invalid or too costly request stays so
            return { error: error.message, position: error.position };
          },
        );
        if (stopped.signal.aborted) return;
        setLast({ ...result, counts, key });
      }
      timer = setTimeout(refresh, Math.max(REFRESH_MS, REST * costMs(began)));
    }
    refresh();
    return () => {
      stopped.abort();
      clearTimeout(timer);
    };
  }, [counts, isReady, key]);
  return { ...last, stale: last.counts !== counts || last.key !== key };
}

/**
 * The last response to a repeated request, the error of the last request, and a function that repeats it now. The
 * response outlasts an error only while the request is retried; show it after `Stale` then. A null `url` pauses
 * the polling and keeps the last response.
 */
export function usePolled(url, pauseMs = REFRESH_MS, headers = {}) {
  const [state, setState] = useState({});
  const [round, setRound] = useState(0);
  useEffect(() => {
    if (!url) return undefined;
    let [timer, isStopped] = [0, false];
    async function poll() {
      const next = await jsonOf(url, { headers, cache: "no-store", signal: AbortSignal.timeout(TIMEOUT_MS) }).then(
        (answer) => ({ answer }),
        (error) => ({ error }),
      );
      if (isStopped) return;
      if (next.error && isFinal(next.error)) {
        setState(next);
        return;
      }
      setState(({ answer }) => ({ answer, ...next }));
      timer = setTimeout(poll, pauseMs);
    }
    poll();
    return () => {
      isStopped = true;
      clearTimeout(timer);
    };
  }, [url, round]);
  return [state.answer, state.error, () => setRound((last) => last + 1)];
}

/**
 * Why the server cannot work, or "" if it can. A screen's own requests may not tell: a past range is read only once,
 * and a stream stays open although all nodes are dead. Unlike the cluster's status, every user may ask for this.
 */
export function useOutage() {
  const [, error] = usePolled("readyz");
  const outage = error && !isFinal(error) ? error.message : "";
  useLayoutEffect(() => {
    if (!outage) return undefined;
    outageEnd = Infinity;
    return () => {
      outageEnd = performance.now();
    };
  }, [outage]);
  return outage;
}
