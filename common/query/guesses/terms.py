"""The replacements of `rewrites` for terms and names that need more than a template. None leaves a match as it is."""

import re
from re import Match

from common import durations
from common.query import quantities
from common.query.guesses import names, quotes
from common.query.guesses.draft import Draft
from common.query.sources import SUBJECTS

_ADDRESS_OR_LINE = (
    r"(?:localhost|node:[\w/]+|\S+\.(?:com|net|org|io|local|internal|c|cc|cpp|cs|go|java|js|php|py|rb|rs|ts)):[\d:]+"
)
_REGEX = r"/.*(?:\.[*+.]|[|\[]).*/"
_RANGE = r"([\[{(])\s*([^\s,]+)(?: (?i:to) |, ?(?=\S+\Z))([^\s,]+?)\s*([\]})])"


def double_quoted(match: Match[str], _draft: Draft) -> str:
    is_regex = match.string[: match.start()].rstrip().endswith(("~", "regexp"))
    return (quotes.regex if is_regex else quotes.phrase)(match[0][1:-1])


def phrase(match: Match[str], _draft: Draft) -> str:
    return quotes.phrase(match[0])


def time_range(match: Match[str], draft: Draft) -> str | None:
    """Move a relative time from the query into the parameter `from`."""
    duration = re.sub(r'[\s"]', "", quotes.revealed(match["ago"])).lower()
    if durations.typed_ms(duration) is None:
        return None
    draft.parameters["from"] = duration
    return ""


def colon(match: Match[str], draft: Draft) -> str | None:
    """Translate `name:value`, unless it is a text such as `db:5432`, whose first word is no field."""
    typed, separator, value = match.groups()
    builtin = names.builtin_for(typed)
    is_usual_name = typed in ("level", "status", "service", "host", "message")
    is_prose = separator == ": " and not (is_usual_name or value[0] == '"' or re.search(" (AND|OR) ", match.string))
    if is_prose or builtin == "@time" or re.fullmatch(_ADDRESS_OR_LINE, match[0]):
        return None
    if typed.lower().lstrip("_@") in ("msg", "message"):
        return f"msg{value}" if value[0] in "~=" else value
    if draft.is_stored(typed) and not draft.log.has_field(typed):
        typed = typed.removeprefix("@")  # Datadog marks each attribute so.
    name = draft.field_for(typed)
    is_surely_test = typed == "status" or (separator != ": " and value[0] in '<>[{("')  # unlike `KeyError: "id"`
    if not name and not is_surely_test:
        return None

    if re.fullmatch(rf"(?:[<>=~]|![=~]|(?:range|in)?[(\[{{]).*|{_REGEX}", value):
        return _test(typed, value)
    value = re.sub(r"\\([/:-])", r"\1", value)
    # In Lucene and LogsQL, a word also matches a part of a value.
    may_be_part = name and not builtin and not re.search(r"^\d|\*", value)
    if may_be_part and draft.finds(f"{name}={value}") is False and draft.finds(f"{name}=*{value}*"):
        return f"{typed}=*{value}*"
    return f"{typed}={value}"


def _test(name: str, value: str) -> str | None:
    """The condition for a comparison, a range, a list or a regular expression after a colon."""
    if re.match(r"[<>=~]|![=~]", value):
        return name + value
    if value.startswith(("[", "{", "range")):
        return _range(name, value.removeprefix("range"))
    if listed := re.fullmatch(r"(?:in)?\((.*)\)", value):
        if listed[1].startswith(("<", ">")):
            return re.sub(r"(?=[<>])", name, value)
        return _list(name, "=", listed[1])
    if re.fullmatch(_REGEX, value):
        return f"{name}~{quotes.regex(value[1:-1])}"
    return None


def _range(name: str, text: str) -> str | None:
    match = re.fullmatch(_RANGE, text)
    if not match:
        return None
    opening, low, high, closing = match.groups()
    bounds = ((">=" if opening == "[" else ">", low), ("<=" if closing == "]" else "<", high))
    tests = [name + operator + bound for operator, bound in bounds if bound != "*"]
    return f"({' '.join(tests)})" if len(tests) > 1 else "".join(tests) or f"{name}=*"


def value_list(match: Match[str], _draft: Draft) -> str:
    return _list(match["name"], "!=" if match["not"] else "=", match["values"])


def _list(name: str, operator: str, text: str) -> str:
    values = [value for value in re.findall(r"[^\s,|()\[\]]+", text) if value.lower() != "or"]
    return f"{name}{operator}({', '.join(values)})"


def shape_list(match: Match[str], _draft: Draft) -> str:
    shape, operator, values = match.groups()
    conjunction = " OR " if operator == "=" else " "
    return f"({conjunction.join(shape + operator + value.strip() for value in values.split(','))})"


def like(match: Match[str], _draft: Draft) -> str:
    """Translate LIKE, `contains`, `startswith` and `endswith`. An `_` stays, because it is rarely a wildcard."""
    name, negation, verb, value = match.groups()
    text = quotes.content(value)
    by_verb = {"contains": ["", text, ""], "startswith": [text, ""], "endswith": ["", text]}
    parts = by_verb.get(verb.lower()) or text.split("%")
    sign = "-" if negation else ""
    inner = [part for part in parts if part]
    if names.builtin_for(name) == "msg" and parts == ["", *inner[:1], ""]:
        return f'{sign}"{"".join(inner)}"'
    if re.fullmatch(r"[\w./:@-]*", "".join(parts)):
        return f"{sign}{name}={'*'.join(parts)}"
    return f"{sign}{name}~{quotes.regex('(?s)^' + '.*'.join(map(re.escape, parts)) + '$')}"


def null_test(match: Match[str], draft: Draft) -> str | None:
    """Translate IS NULL, unless it is a text such as `value is null`, whose first word is no field."""
    name, negation = match.groups()
    if not draft.field_for(name):
        return None
    return f"{name}=*" if negation else f"-{name}=*"


def star_outside(match: Match[str], draft: Draft) -> str | None:
    stars = re.fullmatch(r"(\*?)([^*]+)(\*?)", quotes.content(match[3]))
    if not stars or not (stars[1] or stars[3]) or match[1] == "@pattern" or draft.finds(f"{match[1]}={match[3]}"):
        return None
    return f'{match[1]}{match[2]}{stars[1]}"{stars[2]}"{stars[3]}'


def without_index(match: Match[str], draft: Draft) -> str | None:
    """Drop Splunk's `index=main`. If the log has a topic or a service of that name, it is meant."""
    if not draft.is_stored("index") or draft.log.has_field("index") is not False:
        return None
    candidates = [] if match[1] == "*" else [f"@topic={match[1]}", f"@service={match[1]}"]
    return next(filter(draft.finds, candidates), "")


def source(match: Match[str], draft: Draft) -> str | None:
    """Use @service or @host where it finds more.

    A name such as `app` or `job` that finds something may be meant as it is. It is replaced only in a query that needs
    a correction anyway, such as `{job="backup"}`, and only if no match is lost.
    """
    name, negation, test = match.groups()
    derived = names.builtin_for(name)
    is_required = not (negation or " OR " in match.string or re.search(r"(-|NOT )\(?$", match.string[: match.start()]))
    if derived == "@service" and is_required:
        draft.service_term = draft.service_term or derived + test
    if derived not in SUBJECTS or not draft.is_stored(name) or derived + test in match.string:
        return None
    if derived != f"@{name}" and draft.finds(name + test) is not False:
        may_widen = draft.sentences and draft.finds(f"{name}{test} -{derived}{test}") is False
        if not may_widen:
            return None
    return derived + negation + test if draft.finds(f"{derived}{test} -{name}{test}") else None


def existing_service(match: Match[str], draft: Draft) -> str | None:
    if not draft.is_on_messages or draft.log.has_service(typed := quotes.content(match[0])) is not False:
        return None
    plain_names = (name for name in draft.log.service_names() if re.fullmatch(r"[\w.-]+", name))
    return next((name for name in plain_names if names.is_mistyped(typed, name)), None)


def pair_in_text(match: Match[str], draft: Draft) -> str | None:
    is_missing = draft.is_stored(match[1]) and draft.log.has_field(match[1]) is False
    quoted = quotes.phrase(match[0])
    return quoted if is_missing and draft.finds(quoted) else None


def existing_field(match: Match[str], draft: Draft) -> str | None:
    name = draft.field_for(match[0])
    return name if re.fullmatch(r"@?[\w./-]+", name) and name != "@time" else None


def existing_column(match: Match[str], draft: Draft) -> str | None:
    name = draft.field_for(match[0])
    needs_step = name == "@time" and re.match(r"top |stats .* by ", match.string[: match.start()])
    if needs_step or not re.fullmatch(r"@?[\w.]+", name):
        return None
    if name != match[0]:
        draft.renamed[match[0]] = name
    return name


def source_column(match: Match[str], draft: Draft) -> str | None:
    name = match[0]
    if not draft.is_stored(name) or f"@{name}" in match.string or not draft.finds(f"@{name}=* -{name}=*"):
        return None
    draft.renamed[name] = f"@{name}"
    return f"@{name}"


def in_other_duration(match: Match[str], draft: Draft) -> str | None:
    """Translate `request_time>0.5` for a log that has only `took_ms`. Both names must state their unit."""
    name, operator, quantity = match.groups()
    unit = names.unit_in(name)
    if not unit or unit.kind != "duration" or draft.field_for(name):
        return None
    other = draft.similar_field(names.without_unit(name))
    other_unit = names.unit_in(other)
    number = quantities.number(quantity)
    seconds = quantities.seconds(quantity) if number is None else number * unit.size
    if not other_unit or other_unit.kind != "duration" or seconds is None:
        return None
    return f"{other}{operator}{seconds / other_unit.size:.12g}"


def in_unit_of_field(match: Match[str], draft: Draft) -> str | None:
    name, operator, quantity = match.groups()
    unit = names.unit_in(name)
    amount = quantities.READERS[unit.kind](quantity) if unit else None
    if unit is None or amount is None or (draft.is_stored(name) and draft.finds(f"{name}>=0") is False):
        return None
    return None if name in draft.made else f"{name}{operator}{amount / unit.size:.12g}"
