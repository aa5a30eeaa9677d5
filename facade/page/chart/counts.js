// Counts the messages of a view by level and time step, for the chart. Times are milliseconds since 1970.
import { isFinal, jsonOf, serverNow } from "../requests.js";
import { durationMs } from "../durations.js";
import { timeOf, zone } from "../format.js";
import { LEVELS, NO_LEVEL } from "./level-legend.js";
import { urlOf } from "../search/query-builder.js";
import { firstTime, isNear, iso, recentSpan } from "./default-range.js";
import { costMs } from "../log/refresh.js";
import { stepsBetween } from "./steps.js";

const BARS = 100; // limit of the automatic step; a live chart grows to twice as many before it gets a longer step
const MOST_BARS = 1500; // limit of a step that the user chooses: a day in minutes fits
const SHORTEST_MS = 3e5; // of a chart without a chosen range
const RECOUNT_MS = 500; // shortest pause between two counts
const RETRY_MS = 2000; // shortest pause after a later range could not be counted
const BEHIND = 100; // If so many messages wait for the next count, the page says that it is catching up.
const REST = 5; // the pause is at least so many times as long as the last count took
const REMEMBERED = 50000; // ids of new messages, which a stream may repeat after a failover
const SHORTEST_STEP_MS = 1000; // that /v1/counts takes
const LONGEST_STEP_MS = durationMs("99999d"); // so that the end of a step is a valid date
const STEPS = "1s 2s 5s 10s 15s 30s 1m 2m 5m 10m 15m 30m 1h 2h 3h 6h 12h 1d 2d 7d 14d 30d 90d 365d 3650d 36500d".split(
  " ",
);

/** Add to the number of a level in the step that begins at a time. */
function add(steps, begin, level, number) {
  if (!steps.has(begin)) steps.set(begin, Object.fromEntries(LEVELS.map((name) => [name, 0])));
  steps.get(begin)[level] += number;
}

/** The steps between two times, aligned to the page's clock. The `wanted` step is used if it fits. */
class Scale {
  constructor(from, to, wanted) {
    this.from = from;
    this.to = Math.max(to, from + 1);
    this.automatic = STEPS.find((step) => (to - from) / durationMs(step) <= BARS) || STEPS.at(-1);
    this.step = this.fits(wanted) ? wanted : this.automatic;
    this.length = durationMs(this.step);
    this.tz = zone();
    this.recent = { times: [0], end: 0 }; // the step that was last asked for, which mostly has the next message too
  }

  fits(step) {
    const length = durationMs(step);
    const isValid = Number.isInteger(length) && length >= SHORTEST_STEP_MS && length <= LONGEST_STEP_MS;
    return isValid && (this.to - this.from) / length <= MOST_BARS;
  }

  /** The steps that the user may choose. */
  choices() {
    return STEPS.filter((step) => this.fits(step) && durationMs(step) <= this.to - this.from);
  }

  beginOf(time) {
    if (time < this.recent.times[0] || time >= this.recent.end) this.recent = stepsBetween(time, time, this.step);
    return this.recent.times[0];
  }

  covers(time) {
    return time >= this.from && time < this.from + 2 * Math.max(BARS * this.length, this.to - this.from);
  }
}

/**
 * The server counts up to `until`, the end of the log at the start; later messages are added as they arrive. One that
 * arrives with an earlier time may or may not have been counted, so the server counts its step again.
 */
export class Counts {
  constructor(view, changed) {
    this.view = view;
    this.changed = changed;
    this.scale = null; // until the range is known
    this.until = 0;
    this.now = 0; // up to when the chart shows silence; 0 if it ends in the past
    this.stored = new Map(); // numbers by level, by the begin of their step
    this.streamed = new Map(); // the same from `until` on
    this.latest = 0; // the time of the newest streamed message
    this.before = new Map(); // one step with the messages before the scale, which the chart leaves out
    this.oldest = 0; // the time of the first of them
    this.unmatched = 0; // messages that did not fit a stage of the query, when they were first counted
    this.seen = new Set();
    this.early = []; // messages that arrived while there was no scale
    this.staleFrom = Infinity; // the time from which the server has to count again
    this.laterView = null; // which is to take the place of `view`
    this.successor = null; // the Counts of that view, while they are counted
    this.uncounted = 0; // messages that have arrived, and that only the next count includes
    this.outage = ""; // why the numbers are still those of an earlier range
    this.isCounting = false;
    this.progress = 0; // from 0 to 1
    this.done = false;
    this.error = "";
    this.stopped = new AbortController();
  }

  /** Count everything, on a new scale. */
  start() {
    return this.recount(-Infinity);
  }

  stop() {
    this.stopped.abort();
  }

  /** Count again, because the stream has skipped many messages. Their number is unknown, but counts as `isBehind`. */
  catchUp() {
    this.uncounted += BEHIND;
    if (this.done) this.laterView ??= this.successor?.view ?? this.view;
    this.start();
  }

  get isBehind() {
    return this.uncounted >= BEHIND;
  }

  /** Count a later range of the same search. The old numbers stay until the new ones are complete. */
  advance(view) {
    if (view === this.view) return;
    this.laterView = view;
    this.start();
  }

  /** Move the end of a live chart to the present, so that silence shows as empty steps. */
  tick() {
    const { scale, now: earlier } = this;
    if (!earlier || !this.done) return;
    this.now = serverNow();
    if (this.now > scale.to && !scale.covers(this.now)) this.start();
    else if (scale.beginOf(this.now - 1) !== scale.beginOf(earlier - 1)) this.changed();
  }

  /** Count messages that have arrived. */
  arrived(messages) {
    this.successor?.arrived(messages);
    if (this.seen.size > REMEMBERED) this.seen.clear();
    for (const message of messages) {
      const time = Date.parse(message.time);
      if (this.error || this.seen.has(message.id) || message.time < this.view.from) continue;
      if (!this.scale) this.early.push(message);
      else if (this.before.size && !isNear(time, this.scale.from)) this.countLater(time);
      else if (!this.scale.covers(time)) this.countLater(-Infinity);
      else if (time < this.until) this.countLater(time);
      else {
        this.seen.add(message.id);
        this.latest = Math.max(this.latest, time);
        add(this.streamed, this.scale.beginOf(time), message.level ?? NO_LEVEL, 1);
      }
    }
  }

  /** Note that a new message is not counted yet, and have the server count again from `time` on. */
  countLater(time) {
    this.uncounted += 1;
    this.recount(time);
  }

  /** The number of messages of a level, or of all. */
  total(level) {
    if (!level) return LEVELS.reduce((sum, name) => sum + this.total(name), 0);
    return [...this.before.values(), ...this.stored.values(), ...this.streamed.values()].reduce(
      (sum, step) => sum + step[level],
      0,
    );
  }

  /** The number of messages that are too old for the chart. */
  omitted() {
    return [...this.before.values()].flatMap(Object.values).reduce((sum, part) => sum + part, 0);
  }

  /** The `times` and the `end` of the steps that cover the chart. A table may have another `step` than the counts. */
  steps(step = this.scale.step) {
    return stepsBetween(this.scale.from, Math.max(this.scale.to - 1, this.now - 1, this.latest), step);
  }

  /** All steps, also empty ones, each with its `time` and a number for each level. */
  bars() {
    const { stored, streamed } = this;
    return this.steps().times.map((time) => {
      const numbers = LEVELS.map((level) => [
        level,
        (stored.get(time)?.[level] ?? 0) + (streamed.get(time)?.[level] ?? 0),
      ]);
      return { time, ...Object.fromEntries(numbers) };
    });
  }

  /** Have the server count again from a time on. Counts run one at a time, with pauses that keep its load low. */
  async recount(time) {
    this.staleFrom = Math.min(this.staleFrom, time);
    if (this.isCounting) return;
    this.isCounting = true;
    while (this.staleFrom < Infinity && !this.stopped.signal.aborted) {
      const [from, began] = [this.staleFrom, performance.now()];
      const included = this.uncounted;
      this.staleFrom = Infinity;
      try {
        await (this.laterView ? this.countLaterView() : this.countFrom(from));
      } catch (error) {
        this.error = error.message;
      }
      if (!this.outage) this.uncounted -= included;
      this.done = !this.error;
      this.changed();
      const pause = this.error ? RECOUNT_MS : Math.max(this.outage ? RETRY_MS : RECOUNT_MS, REST * costMs(began));
      await new Promise((resume) => setTimeout(resume, pause));
    }
    this.isCounting = false;
  }

  async countFrom(time) {
    if (time === -Infinity || this.error) await this.reset();
    else if (time < this.scale.from) await this.countBefore(this.scale.from, time);
    await this.count(this.done ? Math.max(this.scale.beginOf(time), this.scale.from) : this.scale.from);
  }

  /** Count `laterView` out of sight, and then take over its numbers. In an outage, keep the old ones and retry. */
  async countLaterView() {
    // As the successor seems to be counting, it only notes the recounts that it needs, and leaves them to our loop.
    const successor = Object.assign(new Counts(this.laterView, () => {}), { stopped: this.stopped, isCounting: true });
    Object.assign(this, { successor, laterView: null });
    const failure = await successor.countFrom(-Infinity).catch((error) => error);
    if (failure && this.done && !isFinal(failure)) {
      this.laterView ??= successor.view;
      Object.assign(this, { successor: null, staleFrom: -Infinity, outage: failure.message });
      return;
    }
    const { changed, laterView, uncounted } = this;
    const staleFrom = Math.min(this.staleFrom, successor.staleFrom);
    Object.assign(this, successor, {
      changed,
      laterView,
      staleFrom,
      uncounted: Math.max(uncounted, successor.uncounted),
    });
    if (failure) throw failure;
  }

  /** Forget all counts and choose the scale. Without a range, it covers the recent matches up to now. */
  async reset() {
    Object.assign(this, { scale: null, done: false, error: "", progress: 0, unmatched: 0, latest: 0, early: [] });
    for (const collection of [this.before, this.stored, this.streamed, this.seen]) collection.clear();
    const [{ topic, from, to, chartsAll }, get] = [this.view, (url) => this.get(url)];
    const newest = await firstTime(get, { topic, to }, "desc"); // by the server's clock: the browser's may be wrong
    this.oldest = from ? Date.parse(from) : await firstTime(get, this.view, "asc");
    this.until = (newest ?? 0) + 1;
    const span =
      from || chartsAll || this.oldest === null
        ? { first: this.oldest }
        : await recentSpan(get, this.view, this.oldest, this.until - 1);
    const isNearEnd = to && (from || chartsAll || !newest || isNear(this.until, Date.parse(to)));
    // A log that has only an old import would be squeezed into one bar.
    const endsNow = !to && !span.end && (from || !newest || isNear(this.until, serverNow()));
    this.now = endsNow ? serverNow() : 0;
    const end = span.end ?? (isNearEnd ? Date.parse(to) : Math.max(this.until, this.now));
    const begin = Math.max(from ? span.first : Math.min(span.first ?? end, end - SHORTEST_MS), 0);
    if (begin > (this.oldest ?? begin)) await this.countBefore(begin, this.oldest);
    this.scale = new Scale(begin, end, this.view.step);
    this.arrived(this.early.splice(0));
  }

  /** Count the messages before the chart's `begin`, one of which has the time `known`. */
  async countBefore(begin, known) {
    const before = new Map();
    await this.read({ step: "all", to: iso(begin) }, (level, number) => add(before, 0, level, number));
    this.before = before;
    this.oldest = Math.min(this.oldest, known);
  }

  /** Replace the stored counts from a time on. The first count is shown as it grows, later ones when complete. */
  async count(from) {
    const { scale, until } = this;
    if (from >= until) return;
    const steps = new Map([...this.stored].filter(([begin]) => begin < scale.beginOf(from)));
    const asked = { step: scale.step, tz: scale.tz, from: from && iso(from), to: iso(until) };
    await this.read(
      asked,
      (level, number, time) => add(steps, scale.beginOf(time), level, number),
      (next) => {
        if (!this.done || !next) this.stored = steps;
        this.progress = next ? Math.max(Date.parse(timeOf(next)) - from, 0) / (until - from) : 1;
        this.changed();
      },
    );
  }

  /** Request counts by level; `onCount` gets each level, number and time, and `onResponse` the cursor after them. */
  async read(asked, onCount, onResponse) {
    for (let after = ""; after !== null; ) {
      const {
        counts,
        next,
        unmatched = 0,
      } = await this.get(urlOf("counts", this.view, { ...asked, by: "@level", after }));
      for (const { time, messages, by = {} } of counts) {
        const rest = Object.values(by).reduce((left, number) => left - number, messages);
        for (const [level, number] of [...Object.entries(by), [NO_LEVEL, rest]])
          onCount(level, number, Date.parse(time));
      }
      if (!this.done) this.unmatched += unmatched;
      onResponse?.(next);
      after = next;
    }
  }

  get(url) {
    return jsonOf(url, { signal: this.stopped.signal });
  }
}
