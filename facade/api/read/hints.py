"""Warns of a query that looks like another tool's syntax, or names a field that no message has.

A hint does not depend on the result: under OR or a negation, a mistake changes the result without making it empty.
"""

import re
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from common import ids
from common.errors import ServiceError
from common.protocol.messages import Page, Survey, Surveyed
from common.protocol.search import Search, staged_of
from common.query import dialects, networks, parser, reference, stages
from common.query.dimensions import LEVEL, TEXT, TOPIC, is_field, skeleton_field
from common.query.parts import joined, read_pipeline
from common.query.plan import StagedQuery, is_changed
from common.query.schema import TIME, is_internal
from common.query.sources import FIELDS, SUBJECTS
from common.query.stages.base import RowStage
from common.query.stages.extract import Extract
from common.query.tree import (
    And,
    Builtin,
    Condition,
    Contains,
    Equals,
    Not,
    Or,
    Subject,
    Term,
    WildWord,
    subjects,
    terms,
)
from common.topics import shown_name
from facade.api import query
from facade.api.read import omissions, unreadable
from facade.api.services import Services
from facade.client.client import Client
from facade.client.scans import DividedScan

CHECK_S = 2.0  # Looking for fields takes at most this long. Without a definite answer there is no hint.
SEEN_FIELDS = 1_000  # A facade remembers one message for each of at most this many fields.

# A text in quotes. Its `owner` is what makes it a pattern rather than a phrase, such as ~ or `| extract`.
_QUOTED = re.compile(r'(?P<owner>~|@pattern!?=|\|\s*(?:extract|regexp)\s*)?"(?:[^"\\]|\\.)*"', re.DOTALL)
# `| extract` or `| regexp` without the spaces or the quotes that would make it a stage.
_STAGE_AS_WORDS = (
    r"\A[^|]*(?:\|(?:extract|regexp)\b|[^\s\")]\|\s+(?:extract|regexp)\b|\|\s+(?:extract|regexp)\s+[^\s\"])"
)
_LIKE_NETWORK = r"(\d+(\.\d+){2,3}|[\da-f:]*::)/[\d.]+"
_ESCAPE_IN_PATH = r'"[^"]*(?<!\\)\\[nrt]\w'
_WORD_START = r"(?<!\S)(?:-?\(|(?:AND|OR|NOT)\()*-?"  # with its parentheses and negations
_LEADING_STARS = (
    (
        rf'{_WORD_START}(\*+[^\s*)"][^\s)"]{{0,100}})',
        r'A * at the start of a word matches any characters, or none. To find the * itself, write "\1".',
    ),
    (rf"{_WORD_START}\*\*+(?![^\s)])", "A word of stars alone finds those stars. A single * matches every message."),
)

# Words that mean something else in other tools, with the templates of their hints.
_FOREIGN = (
    (
        r"(?:localhost|\S+\.(?:com|net|org|io|local|internal|c|cc|cpp|cs|go|java|js|php|py|rb|rs|ts)):\d+",
        "",
    ),  # host:port or file:line needs no hint
    (r"\d+(?:\.\d+){3}/\d\d?", r"This searches the text. For the addresses of a network, name a field: client=\g<0>."),
    (r"_exists_:(.+)", r"To find messages that have a field, write \1=*."),
    (r"(?i:_?msg|message):(.*)", 'Words and phrases search the text, such as "disk full"; they need no field name.'),
    (r"_time:.*", "The time range is not part of a query. Use from=1h, or --from 1h on the command line."),
    (r"@(topic|level|service|host):(\S+)", r"To filter by \1, write @\1=\2."),
    (r"@?([^\W\d][\w.-]*):([<>]=?|[=~])(.+)", r"To filter by a field, write \1\2\3 without the colon."),
    (r"@?([^\W\d][\w.-]*):[\[{].*", r"For a range, write two comparisons, such as \1>=400 \1<500."),
    (r'@?([^\W\d][\w.-]*):[("].*', r'To filter by a field, write \1="some value".'),
    (r"@?([^\W\d][\w.-]*):(?![/\\:])(\S+)", r"To filter by a field, write \1=\2."),
    (r"\{\w+[=!].*", "Write conditions without braces or commas, such as app=web env=production."),
    (r"and|or|not|&&|\|\|", "The operators are AND, OR and NOT, in capitals."),
    (r"\|[=~]?", 'Write conditions side by side, such as app=web timeout. Pipes are for | extract "took <ms>ms".'),
    (r"!(\w\S*)", r"To exclude a word, write -\1."),
    (r"\+(\w\S*)", r"Every word is required anyway: write \1 without the plus."),
    (r"['`\u2018-\u201f«].*", 'Put a phrase in straight double quotes, such as "disk full".'),
    (r"/.*[|*+\\].*/|.*\.\*.*|\w+\|\w.*", 'For a regular expression, write msg~"fail(ed|ure)".'),
)
# The same for whole conditions, which are valid, but rarely mean what they say.
_NAME = r"(?<![^\s(])([^\W\d][\w.-]*)"
_EQUALS = r"(?<![^\s(])(-?[^\W\d][\w.-]*!?=)"  # with its negation, which a hint must keep
_TWO_VALUES = rf"{_NAME}=([\w.-]+) (?:AND )?\1=(?!\2(?!\S))([\w.-]+)"
_USE_LIST = r"For any of several values, write a list: \1=(\2, \3)."
_ADD_SPACE = "Put a space before each |, or it is a part of a word."
_FOREIGN_CONDITIONS = (
    (r'\| (?:extract|regexp) ?".*(?<!from) [^\s"|]+\| ', _ADD_SPACE),
    (r'(?<![^\s(-])\*"', 'A phrase matches any part of a text. Write it without *, such as "disk full".'),
    (r"(?<![^\s(])[^\s=~\\]*\\\*", 'A backslash does not escape *. In quotes, it is an ordinary character: "a*b".'),
    (rf'{_NAME}=[^\s"]*(?:[&;,] ?|&&)[\w.-]+[=<>~]', "Separate conditions by spaces, such as app=web env=production."),
    (rf"{_EQUALS}([\w.-]+)[,|]+([\w.-]+)[,|]+[\w.-]", r"For any of several values, write a list: \1(\2, \3, …)."),
    (rf"{_EQUALS}([\w.-]+)[,|]+([\w.-]+)", r"For any of several values, write a list: \1(\2, \3)."),
    (rf"{_NAME} (?i:in) ?[(\[]([\w.-]+), ?([\w.-]+)", _USE_LIST),
    (
        rf"{_NAME}([<>]=?[\d.]+) ([num]?s|sec|seconds|min|h|(?i:[kmgt]i?b))(?![^\s)])",
        r"Write a unit without a space: \1\2\3.",
    ),
    (r"@shape\(([^()]*)\)!=\(", r'A shape takes no list. Write @shape(\1)!="/a/*" @shape(\1)!="/b/*".'),
    (r"@shape\(([^()]*)\)=\(", r'A shape takes no list. Use OR: (@shape(\1)="/a/*" OR @shape(\1)="/b/*").'),
    (rf"{_EQUALS}ip\(", r"For the addresses of a network, write \g<1>10.0.0.0/8."),
    (rf"{_EQUALS}(\d)[xX]{{2}}(?!\S)", r"For a class of numbers, write \1\2*."),
    (rf'{_EQUALS}"[^"]*\*', r'Inside quotes, * is an ordinary character. Put it outside, such as \1"web "*.'),
    (rf"{_EQUALS}[\u2018-\u201f«]", r'Put a value in straight double quotes, such as \1"web 1".'),
    (r"\w (-\d+)(?!\S)", r'A minus excludes a word. To search for the number, write "\1".'),
)

# Places where a `|` is searched for, although it looks like the start of a stage.
_ATTACHED_PIPE = r"(?<!\S)[^\s~|]+\|"  # `a|`, but not `msg~a|b`
_PIPE_BETWEEN_COMPARISONS = r"(?<![^\s(])[\w.@]+=[^\s~|]+\|\s*\w+[=~<>!]"  # `a=1|b>2`
_WORD_AFTER_PIPE = r"(?i)(?:(?<!\S)[^\s~|]*\|\s*|\A(?=stats\s+\w+\())(\w+)(?=\s+\S)"  # `| sort a`, or a leading `stats`
_FIRST_EXTRACTION = r"\|\s+(?:extract|regexp)\b"  # from here on, each `|` begins a stage


def for_text(wanted: query.Query) -> str:
    """The hint that the parameters alone suggest; "" if they look right."""
    whole = _range(wanted)
    if whole.before and ids.time_ms(whole.before) <= ids.time_ms(whole.after or ids.first_id(0)):
        return "The range ends before it starts. Relative times count backwards, such as from=2h and to=1h."
    typed = _typed(wanted)
    if not typed:
        return ""

    # The first hint wins: about stages, about another query language, about single terms, and last about stars.
    for check in (_for_stage_as_word, dialects.hint):
        for text in _queries(wanted):
            if hint := check(text):
                return hint
    unquoted = _unquoted(typed)
    if re.search(_STAGE_AS_WORDS, unquoted):
        return 'A stage has spaces around its | and a pattern in double quotes, such as slow | extract "took <ms>ms".'
    for term, _ in terms(staged_of(wanted.search).conditions):
        if hint := _for_syntax(term, typed):
            return hint
    return _first_hint(_LEADING_STARS, re.search, unquoted)


def for_search(services: Services, wanted: query.Query, must_end: Callable[[], bool], *, has_matches: bool) -> str:
    """Like `for_query`, but also searches the range for a value that a comparison cannot read, and for omissions."""
    hint = for_query(services, wanted, must_end, has_matches=has_matches)
    hint = hint or unreadable.for_comparisons(services.client, wanted, must_end)
    return hint or for_omissions(services, wanted, must_end, has_matches=has_matches)


def for_omissions(
    services: Services,
    wanted: query.Query,
    must_end: Callable[[], bool],
    *,
    has_matches: bool,
    omits_nothing: bool = False,
) -> str:
    """The hint for messages in the range that a typed query was probably meant to find as well; else "".

    `omits_nothing` says that the nodes have ruled those out for `wanted`, whose cursor may narrow the range.
    """
    if (omits_nothing and "after" not in wanted.given) or not _typed(wanted):
        return ""
    whole = replace(_range(wanted), search=wanted.search)
    return omissions.for_search(services.client, whole, must_end, has_matches=has_matches)


def _for_stage_as_word(text: str) -> str:
    """The hint for a search in which what follows a `|` is searched for, although it looks like a stage."""
    if parser.is_pipeline(text):
        filters = (_unquoted(part.text) for part in read_pipeline(text, has_topics=False).parts if part.is_filter)
        if any(re.search(_ATTACHED_PIPE, condition) for condition in filters):
            return _ADD_SPACE
        return _for_call_as_word(_unquoted(text))
    if re.search(_PIPE_BETWEEN_COMPARISONS, _unquoted(text)):
        return _ADD_SPACE
    before_stages, *_ = re.split(_FIRST_EXTRACTION, _unquoted(text))
    for word in re.findall(_WORD_AFTER_PIPE, before_stages):
        stage = stages.by_keyword().get(word.lower())
        if stage is None or issubclass(stage, Extract):
            continue
        as_word = f"Here, {word} is a word to search for."
        if issubclass(stage, RowStage):
            return (
                f"{as_word} To make it a stage, put a space before its |. A search must also begin with > and a space."
            )
        return (
            f"{as_word} It is a stage only in /v1/table, on the page and on the command line: "
            "threefold query 'level>=error | stats count() by host'."
        )
    return _for_call_as_word(before_stages)


def _for_call_as_word(text: str) -> str:
    """The hint for a condition such as `len(path)>5`, which is a word."""
    names = {entry.name for entry in reference.scalars()}
    for call in re.finditer(r"(?<![^\s(])(\w+)\([^()\s]*\)[^\s<>=!~]*[<>=!~]", text):
        if call[1] in names:
            advice = f"Compute it first: | math {call[1]}(…) as x."
            return f"On messages, a condition compares only a name, so this call is a word to search for. {advice}"
    return ""


def for_query(services: Services, wanted: query.Query, must_end: Callable[[], bool], *, has_matches: bool) -> str:
    """Like `for_text`, but also warns of an unknown topic, and of a field that no message has.

    If the search `has_matches`, the fields that it requires exist, so they are not looked up.
    """
    if hint := for_text(wanted):
        return hint
    typed = _typed(wanted)
    if not typed:
        return ""
    whole = _range(wanted)
    staged = staged_of(wanted.search)
    if hint := _for_topics(services, staged):
        return hint

    proven = _required_fields(staged.condition) if has_matches else set()
    if any(term.subject is Builtin.LEVEL for term, _ in terms(staged.conditions)):
        proven.add(LEVEL)  # `@level=error` needs no such field.
    unproven = (field for field in _stored_fields(staged) if field not in proven)
    missing = _missing_field(services, whole, unproven, must_end)
    if missing:
        # For a name such as `service`, the hint about omissions can say what @service would find.
        if f"@{missing}" in SUBJECTS and (hint := for_omissions(services, wanted, must_end, has_matches=has_matches)):
            return f"No message has a field {missing}. {hint}"
        return f"{_for_field(services, whole, missing)}To search the text, quote it."
    return _for_conditions(typed, has_matches=has_matches)


def _for_conditions(typed: str, *, has_matches: bool) -> str:
    """The hint for a condition that is valid, but rarely means what it says; else ""."""
    if re.search(_ESCAPE_IN_PATH, typed):
        return r'Inside quotes, double each backslash of a path, such as "C:\\temp\\new".'
    unquoted = _unquoted(typed)
    if hint := _first_hint(_FOREIGN_CONDITIONS, re.search, unquoted):
        return hint
    if has_matches:
        return ""  # Requiring two values of one field can be right, because an array may have both.
    return _first_hint([(_TWO_VALUES, _USE_LIST)], re.search, unquoted)


def for_dimensions(services: Services, search: Search, by: Iterable[str], must_end: Callable[[], bool]) -> str:
    """The hint for grouping by a field that no message has, and that the search does not extract; else ""."""
    whole = query.Query()
    stored = (field for field in fields_behind(by) if not is_changed(field, staged_of(search).stages))
    if name := _missing_field(services, whole, stored, must_end):
        return f"{_for_field(services, whole, name)}Grouping by it keeps no matches apart."
    return ""


def for_missing_field(
    services: Services, wanted: query.Query, fields: Iterable[str], must_end: Callable[[], bool]
) -> str:
    """The hint for the first of some stored fields that no message in the range has; else ""."""
    whole = _range(wanted)
    name = _missing_field(services, whole, fields, must_end)
    return name and _for_field(services, whole, name).rstrip()


def _for_field(services: Services, whole: query.Query, name: str) -> str:
    """The first sentences of the hint for a field that no message has."""
    means_topic = services.has_topics and name != TOPIC and name.lower() in ("topic", TOPIC)
    alternative = f"Did you mean {TOPIC}? " if means_topic else _alternative(services.client, whole, name)
    return f"No message has a field {name}. {alternative}"


def _for_topics(services: Services, staged: StagedQuery) -> str:
    """The hint for `@topic=` with an unknown name. It lists only topics that the request covers."""
    known = [*map(shown_name, services.client.topics or services.topics)]
    for term, _ in terms(staged.conditions):
        if isinstance(term, Equals) and term.subject is Builtin.TOPIC and term.text not in known:
            return f"{TOPIC}={term.text[:64]} names none of these topics: {', '.join(known)}."
    return ""


def _range(wanted: query.Query) -> query.Query:
    """A query for the whole time range of `wanted`, without its search and its cursor."""
    return query.parse({name: wanted.given[name] for name in ("from", "to") if name in wanted.given})


def _queries(wanted: query.Query) -> list[str]:
    return query.as_list(wanted.given.get("q", []))


def _with_spaced_stages(text: str) -> str:
    """A pipeline with spaces around each `|` that begins a stage, so that no hint takes one for a part of a value."""
    return joined(read_pipeline(text, has_topics=False).parts) if parser.is_pipeline(text) else text


def _typed(wanted: query.Query) -> str:
    """The queries as they were typed, without the patterns of stages, regular expressions and `@pattern`."""
    typed = "\n".join(map(_with_spaced_stages, _queries(wanted)))
    return _QUOTED.sub(lambda quoted: f'{quoted["owner"]}""' if quoted["owner"] else quoted[0], typed)


def _unquoted(typed: str) -> str:
    """A query without the text inside its quotes, except for one `*`."""
    return _QUOTED.sub(lambda quoted: (quoted["owner"] or "") + ('"*"' if "*" in quoted[0] else '""'), typed)


def _stored_fields(staged: StagedQuery) -> Iterator[str]:
    """The fields that a search reads from stored messages."""
    yield from (subject for subject in subjects(staged.condition) if isinstance(subject, str))
    for index, stage in enumerate(staged.stages):
        read = (subject for subject in stage.reads() if not is_changed(subject, staged.stages[:index]))
        if stage.conditions():
            # The subject of a term is the name of a field, whatever it looks like.
            yield from (name for name in read if isinstance(name, str))
        else:
            yield from fields_behind(read)


def fields_behind(names: Iterable[Subject]) -> Iterator[str]:
    """The stored fields that some names of a stage or of a grouping stand for. `@host` and the like need none."""
    for name in names:
        if isinstance(name, str) and name not in (*SUBJECTS, TIME, f"@shape({TEXT})") and not is_internal(name):
            field = name if is_field(name) else skeleton_field(name)  # @shape(path) stands for the field path.
            if field:
                yield field


def _required_fields(condition: Condition) -> set[Subject]:
    """The subjects that every matching message must have."""
    match condition:
        case And(operands):
            return set[Subject]().union(*map(_required_fields, operands))
        case Or(operands):
            return set.intersection(*map(_required_fields, operands)) if operands else set()
        case Not():
            return set()
    return {condition.subject}


def _missing_field(services: Services, whole: query.Query, names: Iterable[str], must_end: Callable[[], bool]) -> str:
    """The first of the names that no message in a range has; "" if none. A field that was seen needs no request."""
    ends_s = time.monotonic() + CHECK_S
    seen = services.seen_fields  # the id of one message with each field, by the request's topics and the field
    with suppress(ServiceError):  # the result stands without a hint
        for name in dict.fromkeys(names):
            key = services.client.topics, name
            if key in seen and whole.after < seen[key] and (not whole.before or seen[key] < whole.before):
                continue
            if time.monotonic() >= ends_s or must_end():
                break
            # Every value contains "", so this asks for the newest message that has the field.
            exists = replace(whole, newest_first=True, search=Search.of(Contains(name, ""))).request(1)
            with DividedScan(services.client, exists, Page, wanted=1) as scan:
                for page in scan:
                    if page.entries:
                        if len(seen) >= SEEN_FIELDS:
                            seen.clear()
                        seen[key] = page.entries[0].id
                    elif page.next is None:
                        return name  # The scan has reached the end of the range without a message.
                    if page.entries or time.monotonic() >= ends_s or must_end():
                        break
    return ""


def _alternative(client: Client, whole: query.Query, name: str) -> str:
    """A sentence with the name that the user may have meant, among those of the newest messages; else ""."""
    known = ["level", "msg"]
    with suppress(ServiceError):
        survey = client.ask("logging-service", Survey(after=whole.after, before=whole.before), Surveyed)
        known += [other for other, _ in survey.fields]

    lowered = name.lower()
    if lowered in ("message", "text", "_msg"):
        lowered = "msg"
    # A similar name differs only in case, or ends with this one after a dot, as http.status does for status.
    similar = [other for other in known if other != name and f".{other.lower()}".endswith(f".{lowered}")]

    derived = f"@{lowered.lstrip('@')}"
    if derived in SUBJECTS and any(field in known for field in FIELDS[SUBJECTS[derived]]):
        # The collector's fields are guesses, so a derived name such as @host is the better advice than those.
        similar = [other for other in similar if not other.startswith("collector.")]
        similar.append(derived)
    return f"Did you mean {similar[0]}? " if similar else ""


def _first_hint(hints: Iterable[tuple[str, str]], find: Callable[[str, str], re.Match[str] | None], text: str) -> str:
    """Try each (pattern, template) on a text with `find`. Return the first match's template, filled in; else ""."""
    for pattern, template in hints:
        if match := find(pattern, text):
            return match.expand(template)
    return ""


def _for_syntax(term: Term, typed: str) -> str:
    """The hint for one term that looks like the syntax of another tool; else ""."""
    match term:
        case Contains(Builtin.ANY_TEXT, text):
            parts: Sequence[str] = [text]
        case WildWord(parts=parts):
            pass
        case Equals(Builtin.TEXT):
            return 'msg= compares the whole text. To find a part of it, write a phrase, such as "disk full".'
        case Equals(text=text) if re.fullmatch(_LIKE_NETWORK, text) and not networks.parsed(text):
            return "A network is an address and the length of its prefix, such as 10.0.0.0/8 or 2001:db8::/32."
        case _:
            return ""

    # The parsed term has lost its case and its stars, so look up how it was typed.
    spelling = r"\*+".join(map(re.escape, parts))
    occurrence = re.search(rf"(?<![^\s(-])\**{spelling}\**", typed, re.IGNORECASE)
    if not occurrence or re.search(f'"{spelling}"', typed, re.IGNORECASE):  # A phrase in quotes is meant as it is.
        return ""
    word = occurrence.group()
    if ":" not in word:  # With a colon it may name a field, and names of fields are case-sensitive.
        word = word.lower()
    word = word[:100]
    hint = _first_hint(_FOREIGN, re.fullmatch, word)
    is_negated_field = ":" in word and typed.endswith("-", 0, occurrence.start())
    return f"{hint} Keep the minus before it." if hint and is_negated_field else hint
