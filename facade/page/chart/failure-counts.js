// Counts errors and failed requests for the lanes (small charts) below the bars, in which they are too few to see.
import { useAnswer } from "../log/refresh.js";
import { STATUS } from "../record-values.js";
import { allSteps } from "./series.js";
import { iso } from "./default-range.js";

const STEP_STATUSES = 100; // more than HTTP has

/** The `lanes` of errors, 5xx and 4xx that are not empty, and any `error`. `fields` are those of the field list. */
export function useFailures(counts, bars, fields) {
  const by = statusDimension(fields);
  const key = by && bars.length ? JSON.stringify([by, counts.scale.step]) : "";
  const { answer, error, stale } = useAnswer(counts, key, (get) => loadFailedRequests(get, counts, by));
  const errors = {
    name: "errors",
    kind: "error",
    points: new Map(bars.map((bar) => [bar.time, bar.fatal + bar.error])),
  };
  const hasOnlyErrors = counts.total("fatal") + counts.total("error") === counts.total();
  const lanes = hasOnlyErrors ? [] : [errors];
  if (answer && !stale) lanes.push(...answer);
  return { lanes: lanes.filter(({ points }) => [...points.values()].some(Boolean)), error: !stale && error };
}

/** The dimension by which failed requests are counted; "" if no field has a status, so that nothing is asked. */
export function statusDimension(fields) {
  return fields.some(({ record }) => record === "status") ? STATUS : "";
}

async function loadFailedRequests(get, { view, scale }, by) {
  const lanes = [
    { name: "5xx", kind: "fatal", points: new Map() },
    { name: "4xx", kind: "warn", points: new Map() },
  ];
  const parameters = { from: iso(scale.from), step: scale.step, tz: scale.tz, by, top: STEP_STATUSES };
  for (const step of await allSteps(get, view, parameters)) {
    const begin = scale.beginOf(Date.parse(step.time));
    for (const [status, count] of Object.entries(step.by ?? {})) {
      const lane = lanes.find(({ name }) => name[0] === status[0]);
      if (lane) lane.points.set(begin, (lane.points.get(begin) ?? 0) + count);
    }
  }
  return lanes;
}
