// Reads the kinds of errors in a view: those with an exception from tables, and the others from their patterns.
import { dimensionTerm, urlOf, withTerms } from "./search.js";
import { iso } from "./span.js";

const KIND = "@error(kind)";
const TOP = 100; // kinds with an exception, and as many without one
const ROWS = 50000; // of the table, which has one for each kind, service and step
const EXAMPLES_AT_ONCE = 4;
const NEW_MS = 864e5; // Without a range, a kind is new for this long.

/** Loads the kinds of one view again and again. It keeps what does not change: the history and the examples. */
export class ErrorKinds {
  constructor(counts) {
    this.counts = counts;
    this.answer = null;
    this.history = {};
    this.causes = new Map(); // by kind
  }

  /**
   * The `kinds`, the new ones first; `newSince`; and `notes` on what is missing. `get` requests a URL.
   * A kind has `title`, `frame`, `services`, `messages`, `trend`, `first`, `last`, `isNew` and its `query`.
   */
  async load(get) {
    const { view, scale } = this.counts;
    if (!scale) return this.answer; // the chart is starting over
    const end = view.to ? Date.parse(view.to) : this.counts.bars().at(-1).time + scale.length;
    const range = { from: view.from || iso(scale.from), to: iso(end) };
    const [plain, firstTimes] = await Promise.all([
      get(this.url("patterns", `-${KIND} = *`, { ...range, top: TOP, sort: "new", with: "services" })),
      this.firstTimesBefore(get, range.from),
    ]);
    const stats = `stats count() as n, min(@time) as first, max(@time) as last by ${KIND}, @service, @time`;
    const q = `| ${stats} | sort last desc | limit ${ROWS}`;
    const { rows } = await get(this.url("table", `${KIND} = *`, { ...range, q, step: `${plain.trend.step_s}s` }));

    const newSince = view.from || iso(Math.min(end, this.counts.now || end) - NEW_MS);
    const raised = ranked(kindsIn(rows, plain.trend, end, firstTimes), newSince);
    const others = plain.patterns.map((kind) => ({
      ...kind,
      first: kind.first_ever,
      frame: kind.example?.error?.frame,
    }));
    const notes = [
      plain.note,
      rows.length === ROWS && "Only the newest errors were counted. Narrow the search or the range.",
      (plain.more_patterns || raised.length > TOP) && "Some kinds are left out. Narrow the search to see them.",
    ];
    const kinds = [...(await this.described(get, raised.slice(0, TOP))), ...others];
    this.answer = { kinds: ranked(kinds, newSince), newSince, notes: notes.filter(Boolean) };
    return this.answer;
  }

  /** The search for the errors of the view that have a term. Chosen levels take the place of "error". */
  searchFor(term) {
    const { levels, outline } = this.counts.view;
    return withTerms(outline.places.search, levels.length ? [term] : ["level>=error", term]);
  }

  url(resource, term, parameters) {
    return urlOf(resource, { ...this.counts.view, search: this.searchFor(term) }, parameters);
  }

  /** The first occurrence of each kind that has one before a time. */
  async firstTimesBefore(get, to) {
    if (this.history.to !== to) {
      const { rows } = await get(
        this.url("table", `${KIND} = *`, { from: "", to, q: `| stats min(@time) by ${KIND}` }),
      );
      this.history = { to, firstTimes: new Map(rows) };
    }
    return this.history.firstTimes;
  }

  /** Adds the cause as a recent message has it. A table could give it too, but only by reading that of each message. */
  async described(get, kinds) {
    const termOf = (kind) => dimensionTerm(KIND, { value: kind });
    const readCause = async ({ kind, last }) => {
      const moment = { from: last, to: iso(Date.parse(last) + 1) };
      const { messages } = await get(this.url("messages", termOf(kind), { ...moment, limit: 1, with: "error" }));
      this.causes.set(kind, messages[0]?.error);
    };
    const unknown = kinds.filter(({ kind }) => !this.causes.get(kind));
    while (unknown.length) await Promise.all(unknown.splice(0, EXAMPLES_AT_ONCE).map(readCause));
    return kinds.map(({ kind, ...numbers }) => {
      const cause = this.causes.get(kind);
      return { ...numbers, title: cause?.line ?? kind, frame: cause?.frame, query: this.searchFor(termOf(kind)) };
    });
  }
}

/** Sums the rows of each kind. Its trend gets the steps that those of the patterns have. */
function kindsIn(rows, steps, end, firstTimes) {
  const stepAt = (time) => Math.floor((time - Date.parse(steps.from)) / (1000 * steps.step_s));
  const kinds = new Map();
  for (const [kind, service, step, messages, first, last] of rows) {
    if (!kinds.has(kind)) {
      const trend = Array(stepAt(end - 1) + 1).fill(0);
      kinds.set(kind, { kind, services: [], messages: 0, trend, first: firstTimes.get(kind) ?? first, last });
    }
    const total = kinds.get(kind);
    total.messages += messages;
    total.trend[stepAt(Date.parse(step))] += messages;
    if (first < total.first) total.first = first;
    if (service !== null && !total.services.includes(service)) total.services.push(service);
  }
  return [...kinds.values()];
}

/** The new kinds, and then the known ones. Both go by count, so that later one-off errors do not bury an outage. */
function ranked(kinds, newSince) {
  return kinds
    .map((kind) => ({ ...kind, isNew: kind.first >= newSince }))
    .sort((a, b) => b.isNew - a.isNew || b.messages - a.messages || b.first.localeCompare(a.first));
}
