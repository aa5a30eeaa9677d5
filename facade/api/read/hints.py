"""Explains an empty result: the query looks like another tool's syntax, or names a field that no message has."""

import re
import time
from collections.abc import Callable, Iterable
from contextlib import suppress

from common.errors import ServiceError
from common.protocol.search import Search, condition_of
from common.query.tree import Builtin, Contains, Equals, Term, terms
from facade.api import query
from facade.client.client import Client

CHECK_S = 2.0  # limit on looking for the fields; without a definite answer there is no hint

# Words that mean something else in other tools, with the templates of their hints.
_FOREIGN = (
    (r"_exists_:(.+)", r"To find messages that have a field, write \1=*."),
    (r"@?([^\W\d][\w.-]*):([<>]=?|[=~])(.+)", r"To filter by a field, write \1\2\3 without the colon."),
    (r"@?([^\W\d][\w.-]*):[\[{].*", r"For a range, write two comparisons, such as \1>=400 \1<500."),
    (r'@?([^\W\d][\w.-]*):([("].*)?', r'To filter by a field, write \1="some value".'),
    (r"@?([^\W\d][\w.-]*):(?![/\\:])(\S+)", r"To filter by a field, write \1=\2."),
    (r"\{\w+[=!].*", "Write conditions without braces or commas, such as app=web env=production."),
    (r"and|or|not|&&|\|\|", "The operators are AND, OR and NOT, in capitals."),
    (r"\|[=~]?", 'There are no pipes. Write conditions side by side, such as app=web timeout msg~"fail(ed|ure)".'),
    (r"!(\w\S*)", r"To exclude a word, write -\1."),
    (r"\+(\w\S*)", r"Every word is required anyway: write \1 without the plus."),
    (r"'.*", 'Put a phrase in double quotes, such as "disk full".'),
    (r"/.*[|*+\\].*/|.*\.\*.*|\w+\|\w.*", 'For a regular expression, write msg~"fail(ed|ure)".'),
    (r".*\*.*", "A word matches any part of a text, and needs no *. Wildcards are for values, such as host=web-*."),
)


def for_search(client: Client, wanted: query.Query, must_end: Callable[[], bool]) -> str:
    """Why a query may have found nothing; "" if it looks right, or if there is no `q`."""
    if not wanted.given.get("q"):
        return ""
    used = [term for term, _ in terms(condition_of(wanted.search))]
    if hint := next(filter(None, map(_for_syntax, used)), ""):
        return hint
    name = _missing_field(client, wanted, (term.subject for term in used if isinstance(term.subject, str)), must_end)
    return f"No message has a field {name}. To search the text, quote it." if name else ""


def _missing_field(client: Client, wanted: query.Query, names: Iterable[str], must_end: Callable[[], bool]) -> str:
    """The first of the names that no message between `from` and `to` has, wherever the cursor is; "" if none."""
    whole = query.parse({name: wanted.given[name] for name in ("from", "to") if name in wanted.given})
    ends_s = time.monotonic() + CHECK_S
    with suppress(ServiceError):  # the result stands without a hint
        for name in dict.fromkeys(names):
            before, exists = whole.before, Search.of(Contains(name, ""))
            while time.monotonic() < ends_s and not must_end():
                page = client.page(whole.after, before=before, limit=1, newest_first=True, search=exists)
                if page.entries:
                    break
                if page.next is None:
                    return name
                before = page.next
    return ""


def _for_syntax(term: Term) -> str:
    match term:
        case Contains(Builtin.ANY_TEXT, word):
            matches = ((re.fullmatch(pattern, word[:100]), template) for pattern, template in _FOREIGN)
            return next((found.expand(template) for found, template in matches if found), "")
        case Equals(Builtin.TEXT):
            return 'msg= compares the whole text. To find a part of it, write a phrase, such as "disk full".'
        case _:
            return ""
