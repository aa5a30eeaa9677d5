"""Warns of a field that no message has, and of terms whose meaning may surprise. A suggestion replaces such a hint.

A hint does not depend on the result: under OR or a negation, a mistake changes the result without making it empty.
"""

import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import replace

from common import ids
from common.protocol.search import Search, staged_of
from common.query import networks, parser, reference
from common.query.dimensions import LEVEL, TEXT, TOPIC, is_field, skeleton_field
from common.query.guesses.names import similar
from common.query.outline import MARK
from common.query.parts import joined, read_pipeline
from common.query.plan import StagedQuery, is_changed
from common.query.schema import TIME, is_internal
from common.query.sources import SUBJECTS
from common.query.tree import (
    And,
    Builtin,
    Condition,
    Equals,
    Not,
    Or,
    Subject,
    subjects,
    terms,
)
from common.topics import shown_name
from facade.api import query
from facade.api.read import omissions, suggestions, unreadable
from facade.api.read.lookups import StoredLog, range_of
from facade.api.services import Services

BEYOND_PAGE_MS = 3_600_000  # The newest page looks for omissions up to this long before its oldest message.

# A text in quotes. Its `owner` is what makes it a pattern rather than a phrase, such as ~ or `| extract`.
_QUOTED = re.compile(r'(?P<owner>~|@pattern!?=|\|\s*(?:extract|regexp)\s*)?"(?:[^"\\]|\\.)*"', re.DOTALL)
_LIKE_NETWORK = r"(\d+(\.\d+){2,3}|[\da-f:]*::)/[\d.]+"
_ESCAPE_IN_PATH = r'"[^"]*(?<!\\)\\[nrt]\w'
_WORD_START = r"(?<!\S)(?:-?\(|(?:AND|OR|NOT)\()*-?"  # with its parentheses and negations
# These terms may well mean what they say, or have no single correction. So they get a sentence, and no suggestion.
_AMBIGUOUS = (
    (r"(?<![^\s(])[^\s=~\\]*\\\*", 'A backslash does not escape *. In quotes, it is an ordinary character: "a*b".'),
    (r"\w (-\d+)(?!\S)", r'A minus excludes a word. To search for the number, write "\1".'),
    (
        rf"{_WORD_START}(\d+(?:\.\d+){{3}}/\d\d?)(?![^\s)])",
        r"This searches the text. For the addresses of a network, name a field: client=\1.",
    ),
    (r"(?<![^\s(])(?:_time|@timestamp):", "The time range is not part of a query. Use from=1h, or --from 1h."),
    (
        r'\{\s*[\w.]+\s*[=!]~?=?\s*"|(?i:\Aselect\s.*\sfrom\s)',
        "LogQL and SQL are searched for as words. A query looks like this: level=error | stats count() by host.",
    ),
    (
        r'\A(?!\s*>\s)[^|]*(?<!\S)\|(?!\s+(?:extract|regexp)\s*")',
        "Here, the | and what follows are words to search for. A search with stages begins with > and a space.",
    ),
    (r"(?<!\S)[^\s~|]*[^\s~|\")]\|\s*(?:\s|\w+[=~<>!])", "Put a space before each |, or it is a part of a word."),
    (
        rf'{_WORD_START}(\*+[^\s*)"][^\s)"]{{0,100}})',
        r'A * at the start of a word matches any characters, or none. To find the * itself, write "\1".',
    ),
    (rf"{_WORD_START}\*\*+(?![^\s)])", "A word of stars alone finds those stars. A single * matches every message."),
)


def for_text(wanted: query.Query) -> str:
    """The hint that the parameters alone suggest; "" if they look right."""
    whole = range_of(wanted.given)
    if whole.before and ids.time_ms(whole.before) <= ids.time_ms(whole.after or ids.first_id(0)):
        return "The range ends before it starts. Relative times count backwards, such as from=2h and to=1h."
    typed = _typed(wanted)
    if not typed:
        return ""

    for term, _ in terms(staged_of(wanted.search).conditions):
        if isinstance(term, Equals) and re.fullmatch(_LIKE_NETWORK, term.text) and not networks.parsed(term.text):
            return "A network is an address and the length of its prefix, such as 10.0.0.0/8 or 2001:db8::/32."
    if re.search(_ESCAPE_IN_PATH, typed):
        return r'Inside quotes, double each backslash of a path, such as "C:\\temp\\new".'
    unquoted = _unquoted(typed)
    for pattern, template in _AMBIGUOUS:
        if match := re.search(pattern, unquoted):
            return match.expand(template)
    return _for_call_as_word(unquoted)


def for_search(services: Services, wanted: query.Query, must_end: Callable[[], bool], *, has_matches: bool) -> str:
    """The hint of `advice_for_search`; "" if it has none."""
    return str(advice_for_search(services, wanted, must_end, has_matches=has_matches).get("hint", ""))


def advice_for_search(
    services: Services, wanted: query.Query, must_end: Callable[[], bool], *, has_matches: bool
) -> suggestions.Advice:
    """The suggestion, or else the hint of `for_query`, or one about unreadable values or omissions."""
    hint = for_query(services, wanted, must_end, has_matches=has_matches)
    hint = hint or unreadable.for_comparisons(services.client, wanted, must_end)
    hint = hint or for_omissions(services, wanted, must_end, has_matches=has_matches)
    return suggestions.for_answer(services, wanted.given, hint, must_end, has_matches=has_matches)


def for_omissions(
    services: Services,
    wanted: query.Query,
    must_end: Callable[[], bool],
    *,
    has_matches: bool,
    end: str | None = None,
    omits_nothing: bool = False,
) -> str:
    """The hint for messages in the range that a typed query was probably meant to find as well; else "".

    `end` is the cursor of the next response, if there is one. `omits_nothing` says that the nodes have ruled such
    messages out for `wanted`, whose cursor may narrow the range.
    """
    if (omits_nothing and "after" not in wanted.given) or not _typed(wanted):
        return ""
    whole = replace(range_of(wanted.given), search=wanted.search)
    if has_matches and end and wanted.newest_first:  # The newest page must not take longer as the log grows.
        earliest_ms = max(ids.time_ms(end) - BEYOND_PAGE_MS, 0)
        whole = replace(whole, after=max(whole.after, ids.first_id(earliest_ms)))
    return omissions.for_search(services.client, whole, must_end, has_matches=has_matches)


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
    whole = range_of(wanted.given)
    staged = staged_of(wanted.search)
    if hint := _for_topics(services, staged):
        return hint

    proven = _required_fields(staged.condition) if has_matches else set()
    if any(term.subject is Builtin.LEVEL for term, _ in terms(staged.conditions)):
        proven.add(LEVEL)  # `@level=error` needs no such field.
    unproven = (field for field in _stored_fields(staged) if field not in proven)
    missing = _missing_field(services, whole, unproven, must_end)
    if missing:
        return f"{_for_field(services, whole, missing)}To search the text, quote it."
    return ""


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
    whole = range_of(wanted.given)
    name = _missing_field(services, whole, fields, must_end)
    return name and _for_field(services, whole, name).rstrip()


def _for_field(services: Services, whole: query.Query, name: str) -> str:
    """The first sentences of the hint for a field that no message has."""
    means_topic = services.has_topics and name != TOPIC and name.lower() in ("topic", TOPIC)
    log = StoredLog(services, whole, bool)
    # Listing the fields is costly, and the suggestion does it, unless messages of other times have this field.
    is_of_other_times = (whole.after or whole.before) and log.has_field_at_any_time(name)
    known = log.field_names() if is_of_other_times else ()
    meant = TOPIC if means_topic else similar(name, known)
    return f"{suggestions.NO_SUCH_FIELD} {name}. " + (
        f"Did you mean {meant}? " if meant not in ("", name, TIME) else ""
    )


def _for_topics(services: Services, staged: StagedQuery) -> str:
    """The hint for `@topic=` with an unknown name. It lists only topics that the request covers."""
    known = [*map(shown_name, services.client.topics or services.topics)]
    for term, _ in terms(staged.conditions):
        if isinstance(term, Equals) and term.subject is Builtin.TOPIC and term.text not in known:
            return f"{TOPIC}={term.text[:64]} names none of these topics: {', '.join(known)}."
    return ""


def _queries(wanted: query.Query) -> list[str]:
    return query.as_list(wanted.given.get("q", []))


def _with_spaced_stages(text: str) -> str:
    """A pipeline with spaces around each `|` that begins a stage, so that no hint takes one for a part of a value."""
    return MARK + joined(read_pipeline(text, has_topics=False).parts) if parser.is_pipeline(text) else text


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
    log = StoredLog(services, whole, must_end)
    return next((name for name in dict.fromkeys(names) if log.has_field_in_range(name) is False), "")
