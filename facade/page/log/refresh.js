// Keeps an answer about the messages of a view up to date: the field list, a split chart, a distribution, the patterns.
import { useEffect, useState } from "preact/hooks";
import { jsonOf } from "./access.js";

const REFRESH_MS = 2000; // shortest pause before new messages are included
const REST = 20; // the pause is at least so many times as long as the request took

/**
 * Calls `load` with a function that requests a URL: after the bars, and again when the number of matches changes.
 * `key` stands for all else that the answer depends on; nothing is loaded while it is empty.
 *
 * Returns `answer` or `error`. They are `stale` while they belong to earlier counts or another key.
 */
export function useAnswer(counts, key, load) {
  const [last, setLast] = useState({});
  const isReady = counts.done || Boolean(counts.error);
  useEffect(() => {
    if (!isReady || !key) return undefined;
    const stopped = new AbortController();
    let [timer, total] = [0, null];
    async function refresh() {
      const began = performance.now();
      if (total !== counts.total()) {
        total = counts.total();
        const result = await load((url) => jsonOf(url, { signal: stopped.signal })).then(
          (answer) => ({ answer }),
          (error) => {
            if (error.status !== 400) total = null; // an invalid or too costly request stays so
            return { error: error.message };
          },
        );
        if (stopped.signal.aborted) return;
        setLast({ ...result, counts, key });
      }
      timer = setTimeout(refresh, Math.max(REFRESH_MS, REST * (performance.now() - began)));
    }
    refresh();
    return () => {
      stopped.abort();
      clearTimeout(timer);
    };
  }, [counts, isReady, key]);
  return { ...last, stale: last.counts !== counts || last.key !== key };
}
