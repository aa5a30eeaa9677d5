// "How many are affected?" in the Compare view: counts the distinct users, hosts and other values in a finding's
// matches.
import { html } from "../elements.js";
import { number, visible } from "../format.js";
import { wordsOf } from "../chart/values-with-units.js";
import { RANK, rankByLook } from "../log/field-ranking.js";
import { useAnswer } from "../log/refresh.js";
import { quoted, tableUrl, urlOf, withTerm } from "../search/query-builder.js";

const FIELDS = 30; // The values of at most so many fields are counted.
// The names of fields for those who are affected, as `wordsOf` writes them: first people, then their sessions.
const WHO = [
  /\b(?:user|enduser|usr|customer|account|tenant|org|organi[sz]ation|member) ?(?:id|name|email)?$|\b(?:uid|email)$/,
  /\b(?:session|client|device)(?: ?id)?$|\b(?:ip|clientip|remote addr(?:ess)?|client address)$/,
];
const LEVEL = /\b(?:level|lvl|severity) ?(?:name|text)?$/;

/** `terms` select the finding's messages, and `range` is the time that was compared. */
export function Spread({ counts, range: { from, to }, terms }) {
  const loaded = useAnswer(counts, terms + to, (get) => loadSpread(get, { ...counts.view, from, to }, terms));
  if (loaded.error) return html`<p class="wrong" role="alert">${loaded.error}</p>`;
  if (!loaded.answer) return html`<p role="status">Counting …</p>`;
  const { fields, hasMore } = loaded.answer;
  return html`<ul class="spread" aria-label="Affected values">
      ${fields.map(({ name, affected, all }) => html`<li><bdi>${visible(name)}</bdi> <b>${number(affected)}</b> of ${number(all)}</li>`)}
    </ul>
    <p>${fields.length ? "Distinct values in its matches, out of those in all its messages." : "No field has several values."}
      ${hasMore && ` Only ${FIELDS} fields are counted.`}</p>`;
}

/** For each field, count its distinct values in a finding's matches, and in all the finding's messages. */
async function loadSpread(get, view, terms) {
  const { places } = view.outline;
  const matches = { ...view, search: withTerm(places.search, `(${terms})`) };
  const everything = { ...view, levels: [], search: withTerm(places.unfiltered, `(${terms})`) };
  const { fields } = await get(urlOf("fields", matches, { top: 1 }));
  const ranked = fields.toSorted((a, b) => placeOf(a) - placeOf(b));
  const names = ranked.slice(0, FIELDS).map(({ name }) => name);
  if (!names.length) return { fields: [] };
  const stats = names.map((name, at) => `distinct(${quoted(name)}) as n${at}`).join(", ");
  const count = async (selection) => (await get(tableUrl(selection, `${selection.search} | stats ${stats}`))).rows[0];
  const [affected, all] = await Promise.all([count(matches), count(everything)]);
  return {
    fields: names.map((name, at) => ({ name, affected: affected[at], all: all[at] })).filter((field) => field.all > 1),
    hasMore: fields.length > FIELDS,
  };
}

/** The sort key of a field: users and sessions come first, and levels, statuses and durations last. */
function placeOf({ name, values }) {
  const words = wordsOf(name);
  const who = WHO.findIndex((names) => names.test(words));
  if (who >= 0) return who;
  const rank = rankByLook({ name, value: String(values[0]?.value) });
  const describes = LEVEL.test(words) || [RANK.status, RANK.duration, RANK.technical].includes(rank);
  return WHO.length + (describes ? 1 : 0);
}
