// Derives the environment, release, HTTP status, user and trace id of a record, as the server does.
// `make docs` generates this file from common/query/derived_record_values.py; do not edit it.
export const ENVIRONMENT = "@record(environment)";
export const RELEASE = "@record(release)";
export const STATUS = "@record(status)";
export const USER = "@record(user)";
export const TRACE = "@record(trace)";

const PLACEHOLDER = new RegExp("^(?:[ \\t\\r\\n]*|-|\\\"\\\"|null|nil|<nil>|none|\\(none\\)|undefined|unknown|n/a|true|false)$|^[\\[{]", "i");
const TEST_1 = new RegExp("^(?:[ \\t\\r\\n]*|-|\\\"\\\"|null|nil|<nil>|none|\\(none\\)|undefined|unknown|n/a|true|false)$|^[\\[{]|=", "i");
const TEST_2 = new RegExp("^(?:production|prod|staging|stage|local|development|dev|testing|qa|uat)$", "i");
const TEST_3 = new RegExp("(?:^|[^a-z0-9])(?:(?:v|r|rc|b|build)?[0-9]|[a-f0-9]{7,}(?:$|[^a-z0-9]))", "i");
const TEST_4 = new RegExp("^(?:[ \\t\\r\\n]*|-|\\\"\\\"|null|nil|<nil>|none|\\(none\\)|undefined|unknown|n/a|true|false)$|^[\\[{]|^[0-9]+\\.[0-9]+\\.[0-9]+[-+.](?:.*[-+._])?(?:generic|amd64|arm64|x86_64|aarch64|aws|azure|gcp|gke|pve|linuxkit|wsl2|(?:el|fc|amzn|arch)[0-9]+)(?:$|[-+._])", "i");
const TEST_5 = new RegExp("^(?:[ \\t\\r\\n]*|-|\\\"\\\"|null|nil|<nil>|none|\\(none\\)|undefined|unknown|n/a|true|false)$|^[\\[{]|^[0-9]+\\.[0-9]+\\.[0-9]+[-+.](?:.*[-+._])?(?:generic|amd64|arm64|x86_64|aarch64|aws|azure|gcp|gke|pve|linuxkit|wsl2|(?:el|fc|amzn|arch)[0-9]+)(?:$|[-+._])|^(?:[0-9]|1\\.[01]|[23]\\.0)$|^(?:http|tls|ssl)", "i");
const TEST_6 = new RegExp("^(?:[ \\t\\r\\n]*|-|\\\"\\\"|null|nil|<nil>|none|\\(none\\)|undefined|unknown|n/a|true|false)$|^[\\[{]|^anonymous(?:user)?$", "i");
const TEST_7 = new RegExp("^(?:[ \\t\\r\\n]*|-|\\\"\\\"|null|nil|<nil>|none|\\(none\\)|undefined|unknown|n/a|true|false)$|^[\\[{]|^[0-]+$", "i");
const TEST_8 = new RegExp("(?:^|/)(?<v>[a-f0-9]{32})$", "i");
const TEST_9 = new RegExp("0{32}", "i");
const TEST_10 = new RegExp("^[a-f0-9]{2}-(?<v>[a-f0-9]{32})-", "i");
const COLOURS = new RegExp("\\x1b(?:\\[[0-9;:?]*[A-Za-z]|\\(B)", "g");
const HTTP_STATUS = new RegExp("^(?<v>10[0-3]|20[0-8]|226|30[0-8]|[45][0-9][0-9])(?:$|\\.0$| [a-z])", "i");
const STATUS_BY_ITSELF = new RegExp("^_?status(?:[_-]?code)?$|(?:^|[._-])(?:(?:http|response|request|downstream|edge)[a-z]*|res|resp|req|sc)[._-]?status(?:[_-]?code)?$|(?:^|[._-])http[._-]?(?:response[._-]?)?code$", "i");
const STATUS_NAMES = [new RegExp("^(?:(?:http|req|request|res|resp|response|client|edge|downstream|original|cs|sc)*status(?:code)?)$", "i"), new RegExp("^(?:(?:http|req|request|res|resp|response|client|edge|downstream|original|cs|sc)*code|response)$", "i")];
const METHOD_NAMES = [new RegExp("^(?:(?:http|req|request|res|resp|response|client|edge|downstream|original|cs|sc)*(?:method|verb))$", "i"), new RegExp("^(?:request(?:line)?)$", "i")];
const METHOD = new RegExp("^(?:connect|delete|get|head|options|patch|post|put|trace|propfind)(?:$| )", "i");
const OTHER_OWNER = new RegExp("file|header|refer|upstream|param|query|body|err|exception|caller|source|label", "i");
const USUAL_STATUS_FIELDS = ["status", "StatusCode", "statusCode", "http.status", "status_code", "res.statusCode", "DownstreamStatus", "http.status_code", "httpRequest.status", "http.response.status_code", "http_response_status_code", "code", "response", "response_code"];
const SOURCES = {
  [ENVIRONMENT]: [
    { field: "sentry.environment" },
    { field: "resource.deployment.environment.name" },
    { field: "resource.deployment.environment" },
    { field: "deployment.environment.name" },
    { field: "deployment.environment" },
    { field: "deployment_environment_name" },
    { field: "deployment_environment" },
    { field: "service.environment" },
    { field: "dd.env" },
    { field: "dd_env" },
    { field: "environment", rejects: TEST_1 },
    { field: "Environment", rejects: TEST_1 },
    { field: "EnvironmentName", rejects: TEST_1 },
    { field: "env", rejects: TEST_1 },
    { field: "_environment", rejects: TEST_1 },
    { field: "_env", rejects: TEST_1 },
    { field: "app.env" },
    { field: "app_env" },
    { field: "APP_ENV" },
    { field: "NODE_ENV" },
    { field: "context.environment" },
    { field: "context.env" },
    { field: "extra.environment" },
    { field: "extra.env" },
    { field: "labels.environment" },
    { field: "labels.env" },
    { field: "fields.environment" },
    { field: "fields.env" },
    { field: "channel", accepts: TEST_2 },
    { field: "kubernetes.labels.tags.datadoghq.com/env" },
    { field: "kubernetes.labels.tags_datadoghq_com/env" },
    { field: "kubernetes.pod_labels.tags.datadoghq.com/env" },
    { field: "resource.k8s.pod.label.tags.datadoghq.com/env" },
    { field: "resource.k8s.pod.labels.tags.datadoghq.com/env" },
    { field: "tags_datadoghq_com_env" },
    { field: "kubernetes.labels.environment" },
    { field: "kubernetes.pod_labels.environment" },
    { field: "resource.k8s.pod.label.environment" },
    { field: "resource.k8s.pod.labels.environment" },
    { field: "kubernetes.labels.env" },
    { field: "kubernetes.pod_labels.env" },
    { field: "resource.k8s.pod.label.env" },
    { field: "resource.k8s.pod.labels.env" },
    { field: "collector.environment" },
  ],
  [RELEASE]: [
    { field: "sentry.release" },
    { field: "resource.service.version" },
    { field: "service.version" },
    { field: "service_version" },
    { field: "serviceVersion" },
    { field: "serviceContext.version" },
    { field: "dd.version" },
    { field: "dd_version" },
    { field: "release", accepts: TEST_3, rejects: TEST_4, unless: [{ field: "chart" }, { field: "heritage" }, { field: "sysname" }] },
    { field: "Release", accepts: TEST_3, rejects: TEST_4, unless: [{ field: "chart" }, { field: "heritage" }, { field: "sysname" }] },
    { field: "_release", accepts: TEST_3, rejects: TEST_4, unless: [{ field: "chart" }, { field: "heritage" }, { field: "sysname" }] },
    { field: "context.release", accepts: TEST_3, rejects: TEST_4, unless: [{ field: "chart" }, { field: "heritage" }, { field: "sysname" }] },
    { field: "extra.release", accepts: TEST_3, rejects: TEST_4, unless: [{ field: "chart" }, { field: "heritage" }, { field: "sysname" }] },
    { field: "app.version" },
    { field: "app_version" },
    { field: "appVersion" },
    { field: "application.version" },
    { field: "APP_VERSION" },
    { field: "version", accepts: TEST_3, rejects: TEST_5, unless: [{ field: "package" }, { field: "plugin" }] },
    { field: "Version", accepts: TEST_3, rejects: TEST_5, unless: [{ field: "package" }, { field: "plugin" }] },
    { field: "kubernetes.labels.tags.datadoghq.com/version" },
    { field: "kubernetes.labels.tags_datadoghq_com/version" },
    { field: "kubernetes.pod_labels.tags.datadoghq.com/version" },
    { field: "resource.k8s.pod.label.tags.datadoghq.com/version" },
    { field: "resource.k8s.pod.labels.tags.datadoghq.com/version" },
    { field: "tags_datadoghq_com_version" },
    { field: "kubernetes.labels.app.kubernetes.io/version" },
    { field: "kubernetes.labels.app_kubernetes_io/version" },
    { field: "kubernetes.pod_labels.app.kubernetes.io/version" },
    { field: "resource.k8s.pod.label.app.kubernetes.io/version" },
    { field: "resource.k8s.pod.labels.app.kubernetes.io/version" },
    { field: "app_kubernetes_io_version" },
    { field: "extra.git.commit" },
  ],
  [USER]: [
    { field: "sentry.user.id", rejects: TEST_6 },
    { field: "user.id", rejects: TEST_6 },
    { field: "enduser.id", rejects: TEST_6 },
    { field: "usr.id", rejects: TEST_6 },
    { field: "user_id", rejects: TEST_6 },
    { field: "userId", rejects: TEST_6 },
    { field: "userID", rejects: TEST_6 },
    { field: "UserId", rejects: TEST_6 },
    { field: "enduser_id", rejects: TEST_6 },
    { field: "_user_id", rejects: TEST_6 },
    { field: "req.user.id", rejects: TEST_6 },
    { field: "context.userId", rejects: TEST_6 },
    { field: "context.user_id", rejects: TEST_6 },
    { field: "extra.user_id", rejects: TEST_6 },
    { field: "sentry.user.email", rejects: TEST_6 },
    { field: "user.email", rejects: TEST_6 },
    { field: "usr.email", rejects: TEST_6 },
    { field: "user_email", rejects: TEST_6 },
    { field: "sentry.user.username", rejects: TEST_6 },
    { field: "user.name", rejects: TEST_6 },
    { field: "user.username", rejects: TEST_6 },
    { field: "usr.name", rejects: TEST_6 },
    { field: "user_name", rejects: TEST_6 },
    { field: "username", rejects: TEST_6 },
    { field: "userName", rejects: TEST_6 },
    { field: "UserName", rejects: TEST_6 },
    { field: "extra.token.user_identifier", rejects: TEST_6 },
    { field: "user", rejects: TEST_6 },
    { field: "remote_user", rejects: TEST_6 },
    { field: "ClientUsername", rejects: TEST_6 },
  ],
  [TRACE]: [
    { field: "sentry.trace_id", rejects: TEST_7 },
    { field: "trace_id", rejects: TEST_7 },
    { field: "trace.id", rejects: TEST_7 },
    { field: "traceId", rejects: TEST_7 },
    { field: "traceID", rejects: TEST_7 },
    { field: "TraceId", rejects: TEST_7 },
    { field: "TraceID", rejects: TEST_7 },
    { field: "traceid", rejects: TEST_7 },
    { field: "otelTraceID", rejects: TEST_7 },
    { field: "@tr", rejects: TEST_7 },
    { field: "_trace_id", rejects: TEST_7 },
    { field: "attributes.trace_id", rejects: TEST_7 },
    { field: "mdc.traceId", rejects: TEST_7 },
    { field: "mdc.trace_id", rejects: TEST_7 },
    { field: "context.trace_id", rejects: TEST_7 },
    { field: "extra.trace_id", rejects: TEST_7 },
    { field: "dd.trace_id", rejects: TEST_7 },
    { field: "dd_trace_id", rejects: TEST_7 },
    { field: "logging.googleapis.com/trace", accepts: TEST_8, rejects: TEST_9, isPiece: true },
    { field: "traceparent", accepts: TEST_10, rejects: TEST_9, isPiece: true },
    { field: "http_traceparent", accepts: TEST_10, rejects: TEST_9, isPiece: true },
    { field: "req.headers.traceparent", accepts: TEST_10, rejects: TEST_9, isPiece: true },
  ],
};

/** The names of the fields of each value, in order of precedence. For STATUS, these are only the usual ones. */
export const FIELDS = { [STATUS]: USUAL_STATUS_FIELDS };
for (const [spelling, sources] of Object.entries(SOURCES)) FIELDS[spelling] = sources.map(({ field }) => field);

/** A derived value of a record, such as its RELEASE, or null. `fields` is an object with the record's fields. */
export function recordValue(spelling, fields) {
  return sourceOf(spelling, fields)?.value ?? null;
}

/** The `field` that gives a record a derived value, and that `value`; null if no field does. */
export function sourceOf(spelling, fields) {
  for (const source of spelling === STATUS ? statusSources(Object.keys(fields)) : SOURCES[spelling]) {
    const value = valueIn(source, fields);
    if (value) return { field: source.field, value };
  }
  return null;
}

/** True if a field of this name may have the status of a request, and one of its `values` is such a status. */
export function mayGiveStatus(name, values) {
  return rankOf(STATUS_NAMES, name) >= 0 && values.some((value) => HTTP_STATUS.test(value));
}

/** What one source gives a record, or null. A source has the attributes of the server's class `ValueSource`. */
function valueIn({ field, accepts, rejects = PLACEHOLDER, isPiece, needs, unless = [] }, fields) {
  if (!Object.hasOwn(fields, field)) return null;
  const gives = (other) => valueIn(other, fields);
  if ((needs && !needs.some(gives)) || unless.some(gives)) return null;
  const value = String(fields[field]).replace(COLOURS, "");
  if (rejects.test(value) || (accepts && !accepts.test(value))) return null;
  return isPiece ? value.match(accepts).groups.v : value;
}

function statusSources(names) {
  const candidates = fieldsAmong(STATUS_NAMES, names);
  if (!candidates.length) return [];
  const methods = fieldsAmong(METHOD_NAMES, names).map((field) => ({ field, accepts: METHOD }));
  return candidates.map((field) => {
    return { field, accepts: HTTP_STATUS, isPiece: true, needs: STATUS_BY_ITSELF.test(field) ? null : methods };
  });
}

/** The names that fit one of some expressions, the best one first. */
function fieldsAmong(expressions, names) {
  const ranked = names.map((name) => ({ name, rank: rankOf(expressions, name) })).filter(({ rank }) => rank >= 0);
  ranked.sort((a, b) => a.rank - b.rank || a.name.length - b.name.length || (a.name < b.name ? -1 : 1));
  return ranked.map(({ name }) => name);
}

/** The index of the first expression that the last part of a name fits; -1 for none, or for another object's field. */
function rankOf(expressions, name) {
  const dot = name.lastIndexOf(".");
  const word = name.slice(dot + 1).replace(/[_-]/g, "");
  const rank = expressions.findIndex((expression) => expression.test(word));
  return rank >= 0 && OTHER_OWNER.test(name.slice(0, dot + 1)) ? -1 : rank;
}
