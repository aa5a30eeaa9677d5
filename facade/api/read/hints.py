"""Explains an empty result: the query looks like another tool's syntax, or names a field that no message has."""

import re
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace

from common import ids
from common.errors import ServiceError
from common.protocol.messages import Page, Survey, Surveyed
from common.protocol.search import Search, condition_of
from common.query.tree import Builtin, Contains, Equals, Term, terms
from facade.api import query
from facade.client.client import Client
from facade.client.scans import DividedScan

CHECK_S = 2.0  # limit on looking for the fields; without a definite answer there is no hint

# Words that mean something else in other tools, with the templates of their hints.
_FOREIGN = (
    (r"_exists_:(.+)", r"To find messages that have a field, write \1=*."),
    (r"(?i:_?msg|message):(.*)", 'Words and phrases search the text, such as "disk full"; they need no field name.'),
    (r"_time:.*", "The time range is not part of a query. Use from=1h, or --from 1h on the command line."),
    (r"@?([^\W\d][\w.-]*):([<>]=?|[=~])(.+)", r"To filter by a field, write \1\2\3 without the colon."),
    (r"@?([^\W\d][\w.-]*):[\[{].*", r"For a range, write two comparisons, such as \1>=400 \1<500."),
    (r'@?([^\W\d][\w.-]*):[("].*', r'To filter by a field, write \1="some value".'),
    (r"@?([^\W\d][\w.-]*):(?![/\\:])(\S+)", r"To filter by a field, write \1=\2."),
    (r"\{\w+[=!].*", "Write conditions without braces or commas, such as app=web env=production."),
    (r"and|or|not|&&|\|\|", "The operators are AND, OR and NOT, in capitals."),
    (r"\|[=~]?", 'There are no pipes. Write conditions side by side, such as app=web timeout msg~"fail(ed|ure)".'),
    (r"!(\w\S*)", r"To exclude a word, write -\1."),
    (r"\+(\w\S*)", r"Every word is required anyway: write \1 without the plus."),
    (r"['`\u2018-\u201f«].*", 'Put a phrase in straight double quotes, such as "disk full".'),
    (r"/.*[|*+\\].*/|.*\.\*.*|\w+\|\w.*", 'For a regular expression, write msg~"fail(ed|ure)".'),
    (r".*\*.*", "A word matches any part of a text, and needs no *. Wildcards are for values, such as host=web-*."),
)
# The same for whole conditions, which are valid, but rarely mean what they say.
_NAME = r"(?<![^\s(])([^\W\d][\w.-]*)"
_FOREIGN_CONDITIONS = (
    (r'"[^"]*(?<!\\)\\[nrt]\w', r'Inside quotes, double each backslash of a path, such as "C:\\\\temp\\\\new".'),
    (rf'{_NAME}=[^\s"]*(?:[&;,] ?|&&)[\w.-]+[=<>~]', "Separate conditions by spaces, such as app=web env=production."),
    (rf"{_NAME}=([\w.-]+)[,|]+([\w.-]+)", r"For any of several values, use OR: (\1=\2 OR \1=\3)."),
    (rf"{_NAME} (?i:in) ?[(\[]([\w.-]+), ?([\w.-]+)", r"For any of several values, use OR: (\1=\2 OR \1=\3)."),
    (
        rf"{_NAME}=([\w.-]+) (?:AND )?\1=(?!\2(?!\S))([\w.-]+)",
        r"A field has one value. For any of several, use OR: (\1=\2 OR \1=\3).",
    ),
    (rf"{_NAME}=(\d)[xX]{{2}}(?!\S)", r"For a class of numbers, write \1=\2*."),
    (rf'{_NAME}="[^"]*\*', r'Inside quotes, * is an ordinary character. Put it outside, such as \1="web "*.'),
    (rf"{_NAME}=[\u2018-\u201f«]", r'Put a value in straight double quotes, such as \1="web 1".'),
    (r"\w (-\d+)(?!\S)", r'A minus excludes a word. To search for the number, write "\1".'),
)


def for_search(client: Client, wanted: query.Query, must_end: Callable[[], bool]) -> str:
    """Why a search may have found nothing; "" if it looks right."""
    whole = query.parse({name: wanted.given[name] for name in ("from", "to") if name in wanted.given})
    if whole.before and ids.time_ms(whole.before) <= ids.time_ms(whole.after or ids.first_id(0)):
        return "The range ends before it starts. Relative times count backwards, such as from=2h and to=1h."
    if not (queries := wanted.given.get("q")):
        return ""
    typed = queries if isinstance(queries, str) else "\n".join(queries)
    used = [term for term, _ in terms(condition_of(wanted.search))]
    if hint := next(filter(None, (_for_syntax(term, typed) for term in used)), ""):
        return hint
    if name := _missing_field(
        client, whole, (term.subject for term in used if isinstance(term.subject, str)), must_end
    ):
        return f"No message has a field {name}. {_alternative(client, whole, name)}To search the text, quote it."
    return _expanded((re.search(pattern, typed), template) for pattern, template in _FOREIGN_CONDITIONS)


def _missing_field(client: Client, whole: query.Query, names: Iterable[str], must_end: Callable[[], bool]) -> str:
    """The first of the names that no message in a range has; "" if none."""
    ends_s = time.monotonic() + CHECK_S
    with suppress(ServiceError):  # the result stands without a hint
        for name in dict.fromkeys(names):
            if time.monotonic() >= ends_s or must_end():
                break
            exists = replace(whole, newest_first=True, search=Search.of(Contains(name, ""))).request(1)
            with DividedScan(client, exists, Page, wanted=1) as scan:
                for page in scan:
                    if not page.entries and page.next is None:
                        return name
                    if page.entries or time.monotonic() >= ends_s or must_end():
                        break
    return ""


def _alternative(client: Client, whole: query.Query, name: str) -> str:
    """A sentence with the name that the user may have meant, among those of the newest messages; else ""."""
    known = ["level", "msg"]
    with suppress(ServiceError):
        survey = client.ask("logging-service", Survey(after=whole.after, before=whole.before), Surveyed)
        known += [other for other, _ in survey.fields]
    lowered = "msg" if name.lower() in ("message", "text", "_msg") else name.lower()
    similar = (other for other in known if other != name and f".{other.lower()}".endswith(f".{lowered}"))
    return next((f"Did you mean {other}? " for other in similar), "")


def _expanded(matches: Iterable[tuple[re.Match[str] | None, str]]) -> str:
    return next((found.expand(template) for found, template in matches if found), "")


def _for_syntax(term: Term, typed: str) -> str:
    match term:
        case Contains(Builtin.ANY_TEXT, folded):
            found = re.search(re.escape(folded[:100]), typed, re.IGNORECASE)  # field names are case-sensitive
            word = found[0] if found and ":" in folded else folded[:100]
            return _expanded((re.fullmatch(pattern, word), template) for pattern, template in _FOREIGN)
        case Equals(Builtin.TEXT):
            return 'msg= compares the whole text. To find a part of it, write a phrase, such as "disk full".'
        case _:
            return ""
