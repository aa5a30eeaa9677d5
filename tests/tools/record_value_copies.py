"""Writes the copies of `derived_record_values` for the web UI and the light client, which cannot import it."""

import json

from common.formats import ansi_colours
from common.query import derived_record_values
from common.query.derived_record_values import ENVIRONMENT, PLACEHOLDER, RELEASE, STATUS, TRACE, USER
from common.query.message_kinds import http_requests
from scripts.launcher.background_processes import ROOT

_NOTICE = "`make docs` generates this file from common/query/derived_record_values.py; do not edit it."

_FUNCTIONS = r"""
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
"""


_PYTHON_FUNCTIONS = '''

def status_of(fields: Mapping[str, object]) -> str:
    """Return the `@record(status)` of a record with these fields, such as "502", or "" if it has none.

    A field with a clear name, such as `http_status`, is enough. One such as `code` counts only beside an HTTP method.
    """
    for name in _fields_among(STATUS_NAMES, fields):
        status = re.search(HTTP_STATUS, str(fields[name]), re.IGNORECASE)
        if status and (re.search(STATUS_BY_ITSELF, name, re.IGNORECASE) or _has_method(fields)):
            return status["v"]
    return ""


def _has_method(fields: Mapping[str, object]) -> bool:
    return any(re.search(METHOD, str(fields[name]), re.IGNORECASE) for name in _fields_among(METHOD_NAMES, fields))


def _fields_among(expressions: Sequence[str], names: Iterable[str]) -> list[str]:
    """Return the field names whose last part matches one of the regular expressions, the best name first.

    For "http.status_code", the part "statuscode" is matched. A name such as "upstream.status" is left out, because it
    describes something else. An earlier expression is better, and then a shorter name.
    """
    ranked = []
    for name in names:
        owner, _, last = name.lower().rpartition(".")
        word = re.sub("[_-]", "", last)
        ranks = [rank for rank, expression in enumerate(expressions) if re.fullmatch(expression, word)]
        if ranks and not re.search(OTHER_OWNER, owner):
            ranked.append((ranks[0], len(name), name))
    return [name for _, _, name in sorted(ranked)]
'''


def copies():
    """The text of each copy, by its path."""
    return {ROOT / "facade/page/record-values.js": _script(), ROOT / "scripts/client/http_status.py": _python_module()}


def _python_module():
    """The light client needs only the status, by which it colours a row."""
    constants = {
        "HTTP_STATUS": derived_record_values.HTTP_STATUS,
        "STATUS_BY_ITSELF": derived_record_values.STATUS_BY_ITSELF,
        "STATUS_NAMES": http_requests.STATUS.names,
        "METHOD_NAMES": http_requests.METHOD.names,
        "METHOD": http_requests.METHOD_NAME,
        "OTHER_OWNER": http_requests.OTHER_OWNER.pattern,
    }
    lines = [
        f'"""Derives the HTTP status of a record, as the server does.\n\n{_NOTICE}\n"""\n',
        "# ruff: noqa: E501\n",
        "import re",
        "from collections.abc import Iterable, Mapping, Sequence\n",
        *(f"{name} = {json.dumps(value)}  # fmt: skip" for name, value in constants.items()),
    ]
    return "\n".join(lines) + "\n" + _PYTHON_FUNCTIONS


def _script():
    spellings = {"ENVIRONMENT": ENVIRONMENT, "RELEASE": RELEASE, "STATUS": STATUS, "USER": USER, "TRACE": TRACE}
    expressions = {PLACEHOLDER: "PLACEHOLDER"}  # Many sources share an expression, so each gets a constant.
    table = []
    for name, spelling in spellings.items():
        if sources := derived_record_values.LISTED_SOURCES.get(spelling):
            table += [f"  [{name}]: [", *(f"    {_source(source, expressions)}," for source in sources), "  ],"]
    constants = {
        **{name: _regex(expression) for expression, name in expressions.items()},
        "COLOURS": _regex(ansi_colours.CODE.pattern, "g"),
        "HTTP_STATUS": _regex(derived_record_values.HTTP_STATUS),
        "STATUS_BY_ITSELF": _regex(derived_record_values.STATUS_BY_ITSELF),
        "STATUS_NAMES": _names(http_requests.STATUS),
        "METHOD_NAMES": _names(http_requests.METHOD),
        "METHOD": _regex(http_requests.METHOD_NAME),
        "OTHER_OWNER": _regex(http_requests.OTHER_OWNER.pattern),
        "USUAL_STATUS_FIELDS": json.dumps(derived_record_values.FIELDS[STATUS]),
    }
    lines = [
        "// Derives the environment, release, HTTP status, user and trace id of a record, as the server does.",
        f"// {_NOTICE}",
        *(f'export const {name} = "{spelling}";' for name, spelling in spellings.items()),
        "",
        *(f"const {name} = {value};" for name, value in constants.items()),
        "const SOURCES = {",
        *table,
        "};",
    ]
    return "\n".join(lines) + "\n" + _FUNCTIONS


def _source(source, expressions):
    """A source as an object literal. Its expressions are added to `expressions`, with the names of their constants."""

    def constant(expression):
        return expressions.setdefault(expression, f"TEST_{len(expressions)}")

    members = [f"field: {json.dumps(source.field)}"]
    if source.accepts:
        members.append(f"accepts: {constant(source.accepts)}")
    if source.rejects != PLACEHOLDER:
        members.append(f"rejects: {constant(source.rejects)}")
    if source.is_piece:
        members.append("isPiece: true")
    for name, others in {"needs": source.needs, "unless": source.unless}.items():
        if others:
            members.append(f"{name}: [{', '.join(_source(other, expressions) for other in others)}]")
    return f"{{ {', '.join(members)} }}"


def _names(role):
    return f"[{', '.join(_regex(f'^(?:{expression})$') for expression in role.names)}]"


def _regex(expression, flags="i"):
    return f'new RegExp({json.dumps(expression.replace("(?P<", "(?<"))}, "{flags}")'
