// Chooses the order of the fields in a row. A row has room for only a few, and a shipper often adds a dozen that never
// vary. So a row begins with the key fields of a request, and continues with those that tell it from its neighbours.
import { wordsOf } from "../chart/values-with-units.js";
import { isLevelWord } from "./row-summary.js";

const SAMPLES = 200; // The variation of a service's fields is judged from this many of its messages.
const COMMON = 0.25; // A field with one value is constant if at least this share of the messages has it.
const LONG_CHARACTERS = 48; // A longer value, such as a user agent, would push the other fields out of sight.

/** The places of fields in a row, the first one first. Fields of equal rank keep their stored order. */
export const RANK = {
  path: 0,
  status: 1,
  duration: 2,
  error: 3,
  varying: 4,
  bulky: 5,
  origin: 6,
  constant: 7,
  technical: 8,
};

const OPAQUE_ID = /^(?=.*\d)(?=.*[a-z])(?:[\da-f-]{16,}|[\da-z]{24,})$/i;
// The names are compared as `wordsOf` writes them, so "status code" also stands for statusCode and status_code.
// An origin says where a message was written or collected, and not what happened.
const ORIGIN_NAMES = [
  /^(?:kubernetes|k8s|docker|container|pod|cloud|syslog|systemd|host|hostname|pid|stream|logger|caller|thread)\b/,
  /^(?:resource|collector|handler|prefix|agent|ecs) /,
  /^(?:log )?(?:file|filename|origin|offset|iostream|logger|syslog)\b/,
];
// A logging library adds these to every message. They follow all fields of the application, even constant ones.
const TECHNICAL_NAMES = [
  /^(?:code|source|src) (?:file|filepath|func|function|line|lineno|column|namespace)\b/,
  /^(?:severity (?:number|text)|levelno|lineno|func name|pathname|flags|trace (?:flags|sampled|state))$/,
  /^(?:(?:dd |parent )?span ?id|observed time(?:stamp)?|req id)$/,
  /^(?:otel|telemetry|instrumentation|scope (?:name|version)|process (?:pid|name|runtime|executable|command))\b/,
  /\b(?:remote|client|peer) ?port$|^(?:req|res|request|response|http request|http response) headers? /,
  /^sentry (?:contexts (?:app|cloud|culture|device|os|react|runtime)|request (?:cookies|env|headers)) /,
];
const URL_PATH = /^(?:[A-Z]+ )?(?:\/|https?:)(?!.*\.log$)/; // Some shippers call the path of the log file `path`.
const MEASURED = /^\d{1,9}(?!\d|[-:/])/; // A longer number is a timestamp.
// A field is a key field if its name and its value fit one of these.
const KEY_FIELDS = [
  { rank: RANK.path, names: /\b(?:path|uri|url|target|request|resource)(?: full| original| stem)?$/, values: URL_PATH },
  { rank: RANK.path, names: /\b(?:route|endpoint|g?rpc method)$/, values: /./ },
  { rank: RANK.status, names: /\b(?:status|status ?code|grpc code)$/, values: /^.{1,20}$/ },
  { rank: RANK.status, names: /\b(?:code|response)$/, values: /^[1-5]\d\d$/ },
  { rank: RANK.duration, names: /\b(?:duration|dur|elapsed|latency|took|rt|responsetime|time taken)\b/, values: /^\d/ },
  {
    rank: RANK.duration,
    names: /^(?!.*\b(?:timeout|limit|max|per)\b).*(?: time| us| ns| secs?| seconds|\bms|\bmillis)$/,
    values: MEASURED,
  },
  { rank: RANK.error, names: /^(?:err|error|exception)(?: message)?$/, values: /^(?!null$|false$)./ },
];

export const isKeyRank = (rank) => rank < RANK.varying;

/** True for a trace id, a UUID or a hash, whose first characters are enough to recognise it. */
export const isOpaqueId = (value) => OPAQUE_ID.test(value);

/** The rank that the name and the value of a field suggest, before it is known whether the field varies. */
export function rankByLook({ name, value }) {
  const words = wordsOf(name);
  if (TECHNICAL_NAMES.some((names) => names.test(words))) return RANK.technical;
  if (ORIGIN_NAMES.some((names) => names.test(words))) return RANK.origin;
  if (isLevelWord(value)) return RANK.varying; // Datadog calls the level `status`.
  const key = KEY_FIELDS.find(({ names, values }) => names.test(words) && values.test(value));
  if (key) return key.rank;
  return value.length > LONG_CHARACTERS || isOpaqueId(value) ? RANK.bulky : RANK.varying;
}

/** Remembers which fields have had only one value in some messages. */
class Variation {
  messages = 0;
  fields = new Map(); // by name: the first `value`, the `count` of messages with the field, and whether it `varies`

  add(fields) {
    if (this.messages >= SAMPLES) return;
    this.messages += 1;
    for (const { name, value } of fields) {
      const seen = this.fields.get(name) ?? { value, count: 0, varies: false };
      seen.count += 1;
      seen.varies ||= value !== seen.value;
      this.fields.set(name, seen);
    }
  }

  isConstant({ name, value }) {
    const seen = this.fields.get(name);
    if (!seen || seen.varies || seen.value !== value) return false;
    return seen.count > 1 && seen.count >= COMMON * this.messages;
  }
}

/**
 * Ranks the fields of the messages of one list. Variation is judged within a service, because an image or a version
 * differs between services and still says nothing new. A message is ranked only once, so its row never rearranges.
 */
export class FieldRanking {
  overall = new Variation();
  byService = new Map();
  sampled = new WeakSet();
  ranks = new WeakMap();

  /** `fieldsOf` returns the fields of a message, each with `name` and `value`. */
  constructor(firstMessages, fieldsOf) {
    this.fieldsOf = fieldsOf;
    for (const message of firstMessages) this.sample(message, fieldsOf(message));
  }

  /** A map from the name of each field of a message to its RANK. */
  ranksOf(message) {
    if (!this.ranks.has(message)) this.ranks.set(message, this.rank(message));
    return this.ranks.get(message);
  }

  sample(message, fields) {
    if (this.sampled.has(message)) return;
    this.sampled.add(message);
    if (!this.byService.has(message.service)) this.byService.set(message.service, new Variation());
    this.byService.get(message.service).add(fields);
    this.overall.add(fields);
  }

  rank(message) {
    const fields = this.fieldsOf(message);
    this.sample(message, fields);
    // The list of one request may have only one message of each service. Then the services are compared.
    const ofService = this.byService.get(message.service);
    const variation = ofService.messages > 1 ? ofService : this.overall;
    const ranks = new Map();
    const takenKeys = new Set();
    for (const field of fields) {
      let rank = rankByLook(field);
      if (takenKeys.has(rank)) rank = RANK.varying; // a second path would take the room of the status
      if (isKeyRank(rank)) takenKeys.add(rank);
      else if (variation.isConstant(field)) rank = Math.max(rank, RANK.constant);
      ranks.set(field.name, rank);
    }
    return ranks;
  }
}
