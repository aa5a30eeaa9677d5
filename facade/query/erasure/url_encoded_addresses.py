"""Widens a query for an e-mail address, so that it also finds the form that the address has in a URL.

Access logs have `ada%40example.org`, which a search for `ada@example.org` misses. The preview of an erasure only offers
the wider query, because nothing may be erased that the user has not asked for.
"""

import re
from typing import NamedTuple
from urllib.parse import quote

from common.formats.lines.catalog import FormatCatalog
from common.query.conditions.condition_tree import Condition, Contains, Not, WildWord
from common.query.syntax.parser import SearchParser
from common.query.syntax.quoting import quoted

# The part before the `@` may be missing, as in `*@example.org`. A backslash belongs to a regular expression.
_ADDRESS = re.compile(r"(?<![\w.+'-])[\w.+'-]*+@[\w-]++(?:\\?\.[\w-]++)++")


class _Term(NamedTuple):
    start: int
    end: int
    condition: Condition


class _TermFinder(SearchParser):
    """Parses a search, and lists its terms, except for negated ones, which spare messages."""

    def __init__(self, query: str, formats: FormatCatalog | None) -> None:
        super().__init__(query, has_topics=True, formats=formats)
        self.terms: list[_Term] = []

    def _operand(self, depth: int) -> Condition:
        earlier_terms = len(self.terms)
        condition = super()._operand(depth)
        if isinstance(condition, Not):
            del self.terms[earlier_terms:]
        return condition

    def _term(self) -> Condition:
        start = self.position
        condition = super()._term()
        self.terms.append(_Term(start, self.position, condition))
        return condition


def widened(query: str, formats: FormatCatalog | None) -> str:
    """Return a valid query with an alternative for each term that has an address; the same text if none has.

    For example, `ada@example.org -login` becomes `(ada@example.org OR ada%40example.org) -login`.
    """
    finder = _TermFinder(query, formats)
    finder.parse()
    for start, end, condition in reversed(finder.terms):
        term = query[start:end]
        if not _ADDRESS.search(term):
            continue
        # A `+` should be encoded too, but some programs leave it.
        spellings = [_encoded(term, keep="\\"), _encoded(term, keep="\\+")]
        # An access line has no field such as `email`, but the address in its URL. The character before it ensures that
        # `email=ada@example.org` still spares nada@example.org.
        if not isinstance(condition, Contains | WildWord):
            for address in _ADDRESS.findall(term):
                leads = ("",) if address.startswith("@") else ("=", "/")
                spellings += (quoted(lead + quote(address.replace("\\", ""))) for lead in leads)
        query = f"{query[:start]}({' OR '.join(dict.fromkeys([term, *spellings]))}){query[end:]}"
    return query


def _encoded(term: str, keep: str) -> str:
    return _ADDRESS.sub(lambda address: quote(address[0], safe=keep), term)
