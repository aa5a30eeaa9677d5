// Loads the new releases of the services in a chart, and marks them on it.
import { useEffect, useState } from "preact/hooks";
import { isFinal, jsonOf, serverNow } from "../requests.js";
import { html } from "../elements.js";
import { visible } from "../format.js";
import { urlOf } from "../search/query-builder.js";
import { iso } from "./default-range.js";

const REFRESH_MS = 60000; // Releases are rare, so the markers do not follow each new message.
const LABEL_PX = 150; // Releases that are closer than this share a label.

let quiet = null; // the last range that had no new release of any service, and when that was learned

/** Request the releases of a view from a time on. The searches that follow each other in a quiet range need no request. */
async function loadReleases({ view, scale }, signal) {
  const { from } = scale;
  const to = view.to ? Date.parse(view.to) : Infinity;
  const isFresh = quiet && performance.now() - quiet.learned < REFRESH_MS;
  if (isFresh && quiet.topic === view.topic && quiet.from <= from && to <= quiet.to) return {};
  const learned = performance.now();
  const range = { from: iso(from), to: view.to || iso(Math.max(scale.to, serverNow())) };
  const answer = await jsonOf(urlOf("releases", view, range), { signal });
  if (!answer.releases.length && !answer.others && !answer.notes.length)
    quiet = { topic: view.topic, from, to, learned };
  return answer;
}

/** The `releases` in the range of the counts, and `notes` about any that may be missing. */
export function useReleases(counts) {
  const [last, setLast] = useState({});
  useEffect(() => {
    if (!counts.done) return undefined;
    const stopped = new AbortController();
    let timer;
    async function load() {
      let repeats = !counts.view.to;
      const answer = await loadReleases(counts, stopped.signal).catch((error) => {
        repeats = !isFinal(error);
        return { notes: [`Releases are not marked: ${error.message}`] };
      });
      if (stopped.signal.aborted) return;
      setLast({ ...answer, counts });
      if (repeats) timer = setTimeout(load, REFRESH_MS);
    }
    load();
    return () => {
      stopped.abort();
      clearTimeout(timer);
    };
  }, [counts, counts.done]);
  return last.counts === counts ? last : {};
}

/** Describe a release, as in "shop 1.4.2 in production". */
export function releaseText({ service, release, environment }) {
  return [service, release, environment && `in ${environment}`].filter(Boolean).join(" ");
}

/** Draw a line for each release, and a label for each group of neighbouring ones. The plot is `width` pixels wide. */
export function ReleaseMarks({ releases, begin, end, width }) {
  const groups = [];
  for (const release of releases) {
    const place = (Date.parse(release.time) - begin) / (end - begin);
    if (place < 0 || place > 1) continue;
    if (!groups.length || (place - groups.at(-1).place) * width >= LABEL_PX) groups.push({ place, members: [] });
    groups.at(-1).members.push({ ...release, place });
  }
  return groups.map(({ place, members }) => {
    const label = members.length > 1 ? `${members.length} releases` : `Release ${members[0].release}`;
    const side = (1 - place) * width < LABEL_PX / 2 ? "before" : ""; // It would stick out of the chart.
    const description = visible(`New release: ${members.map(releaseText).join(", ")}`);
    return html`<div class="release-marker ${side}" style=${{ left: `${100 * place}%` }} role="img" aria-label=${description}>
      ${members.slice(1).map((member) => html`<i style=${{ left: `${(member.place - place) * width}px` }}></i>`)}
      <bdi style=${{ maxWidth: `${side ? LABEL_PX : Math.min(LABEL_PX - 4, (1 - place) * width)}px` }}>${visible(label)}</bdi>
    </div>`;
  });
}
