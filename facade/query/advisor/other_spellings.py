r"""Widens a query to the other spellings that programs give to its words, for searches and for erasures.

- A URL has `ada%40example.org` for `ada@example.org`, so a search for that address misses the access log.
- Python's `json.dumps` and PHP's `json_encode` write `M\u00fcller` for `Müller`. Where such JSON is only a part of a
  message's text, the escapes are stored as they were written.

The wider query is only offered, because nothing may be found or erased that the user has not asked for.
"""

import json
import re
import time
from collections.abc import Callable
from typing import NamedTuple
from urllib.parse import quote

from common.errors import QueryError
from common.formats.lines.catalog import FormatCatalog
from common.query.conditions.condition_tree import Condition, Contains, Not, WildWord
from common.query.editor.editor_outline import outline
from common.query.syntax.parser import without_prefix
from common.query.syntax.quoting import quoted
from common.query.syntax.split_query_text import PipelineReader, merged_filters, read_pipeline
from common.query.values.text_normalisation import composed
from facade.api import query_string
from facade.query.advisor.field_and_value_lookups import StoredLog, differing_matches, filters_beside, range_of
from facade.query.advisor.findings import Correction, UrlSpelling
from facade.query.advisor.rewriting import MAX_CHARACTERS, CorrectedQuery, quote_masking
from facade.query.handler_dependencies import QueryServices

BRIEF_S = 0.05  # For an answer with matches, a search for JSON escapes starts no further request after this time.

# The part before the `@` may be missing, as in `*@example.org`. A backslash belongs to a regular expression.
# Datadog's `@http.status=500` names a field.
_ADDRESS = re.compile(r"(?<![\w.+'-])(?!@[\w.-]++!?[=~<>:])[\w.+'-]*+@[\w-]++(?:\\?\.[\w-]++)++")
_WORD_OR_PHRASE = re.compile(r'(?:msg=\*?)?(?:"[^"]*"\*?|[^\s()"=~<>]+)', re.ASCII)
_ABOUT_URLS = {  # by whether the log has such a URL; None if that is unknown
    True: "Some messages have this address with %40 in place of @, as in a URL.",
    None: "URLs have an address with %40 in place of @, and not all messages were checked for that.",
}


class _Term(NamedTuple):
    """A term of a query as it was typed, from the position `start`."""

    start: int
    text: str
    condition: Condition
    is_negated: bool


def may_apply(query: str) -> bool:
    """Cheaply check whether a word of a query may have another spelling."""
    return not query.isascii() or ("@" in query and bool(_ADDRESS.search(query)))


def with_url_spellings(query: str, formats: FormatCatalog | None) -> str:
    """Return a valid query with an alternative for each term that has an address; the same text if none has.

    For example, `ada@example.org -login` becomes `(ada@example.org OR ada%40example.org) -login`.
    """
    return _widened(query, formats, _url_spellings)


def correction(
    services: QueryServices,
    parameters: query_string.Parameters,
    must_end: Callable[[], bool],
    *,
    has_matches: bool | None,
    reads_stages: bool,
) -> Correction | None:
    """Suggest a version of the last `q` that also matches the other spellings of its words.

    Returns None unless brief searches of the log show that this changes the matches. But an address is so common in
    URLs that its wider query is also offered if they run out of time. `has_matches` says whether the original query
    found anything (None if unknown), and `reads_stages` whether the route accepts stages.
    """
    text = without_prefix(query_string.as_list(parameters.get("q", ""))[-1]).strip()
    if not may_apply(text) or len(text) > MAX_CHARACTERS:
        return None
    formats = services.formats
    typed = merged_filters(read_pipeline(text, has_topics=services.has_topics, formats=formats).parts)[0].text
    terms = _terms_of(typed, formats)
    log = StoredLog(services, range_of(parameters), must_end)
    filters = filters_beside(parameters)

    def changes_matches(spellings_of: Callable[[_Term], list[str]], finds: Callable[[str], bool | None]) -> bool | None:
        """Confirm in two searches that the spellings occur, and that they matter. None means that time ran out."""
        spellings = [spelling for term in terms for spelling in spellings_of(term)]
        # The first search is the cheaper one, and in most logs it ends the check.
        occurs = bool(spellings) and finds(f"{filters}({' OR '.join(spellings)})")
        if not occurs:
            return occurs
        wider = _widened(typed, formats, spellings_of)
        return finds(f"{filters}({differing_matches(wider, typed)})")  # A negated term loses matches.

    def finds_briefly(search: str) -> bool | None:
        return log.has_match(search, time.monotonic() + BRIEF_S)

    is_in_urls = changes_matches(_url_spellings, log.finds)
    is_escaped = changes_matches(_escaped_spellings, finds_briefly if has_matches else log.finds)
    sentences = [_ABOUT_URLS[is_in_urls]] if is_in_urls is not False else []
    if is_escaped:
        sentences.append("Some messages spell these characters as JSON escapes.")
    if not sentences:
        return None

    def wanted_spellings(term: _Term) -> list[str]:
        """Leave out the capitalisations that the log certainly lacks."""
        in_urls = [] if is_in_urls is False else _url_spellings(term)
        escaped = _escaped_spellings(term) if is_escaped else []
        return in_urls + [spelling for spelling in escaped if log.finds(spelling) is not False]

    corrected = _widened(text, formats, wanted_spellings)
    try:
        outlined = outline(corrected, has_topics=services.has_topics, formats=formats)
    except QueryError:  # It exceeds the limits of a query.
        return None
    has_matches = log.finds(typed) if has_matches is None else has_matches
    meant = CorrectedQuery(corrected, {}, sentences, is_table=reads_stages and outlined.table is not None)
    may_run = has_matches is False and bool(is_in_urls or is_escaped)
    return Correction(meant, may_run) if is_escaped else UrlSpelling(meant, may_run)


class _TermReader(PipelineReader):
    """Parses a query, and lists its terms on messages."""

    def __init__(self, query: str, formats: FormatCatalog | None, *, has_step: bool) -> None:
        super().__init__(query, has_topics=True, formats=formats, has_step=has_step)
        self.terms: list[_Term] = []

    def _term(self) -> Condition:
        start = self.position
        condition = super()._term()
        if self.schema.is_open:
            self.terms.append(_Term(start, self._query[start : self.position], condition, self.is_negated))
        return condition


def _terms_of(query: str, formats: FormatCatalog | None) -> list[_Term]:
    """List the terms of a query, or none if it is invalid."""
    for has_step in (False, True):  # Some stages are valid only with a time step, and others only without one.
        reader = _TermReader(query, formats, has_step=has_step)
        if not reader.read().mistake:
            return reader.terms
    return []


def _widened(query: str, formats: FormatCatalog | None, spellings_of: Callable[[_Term], list[str]]) -> str:
    """Replace each term that has other spellings with `(term OR spelling …)`."""
    for term in reversed(_terms_of(query, formats)):
        if spellings := spellings_of(term):
            choice = " OR ".join([term.text, *spellings])
            query = f"{query[: term.start]}({choice}){query[term.start + len(term.text) :]}"
    return query


def _url_spellings(term: _Term) -> list[str]:
    """Return the terms that find the e-mail addresses of a term in URLs. One that excludes messages has none."""
    addresses = _ADDRESS.findall(term.text)
    if not addresses or term.is_negated or isinstance(term.condition, Not):
        return []

    def encoded(keep: str) -> str:
        return _ADDRESS.sub(lambda address: quote(address[0], safe=keep), term.text)

    # A `+` should be encoded too, but some programs leave it.
    spellings = [encoded(keep="\\"), encoded(keep="\\+")]
    # An access line has no field such as `email`, but the address in its URL. The character before it ensures that
    # `email=ada@example.org` still spares nada@example.org.
    if not isinstance(term.condition, Contains | WildWord):
        for address in addresses:
            leads = ("",) if address.startswith("@") else ("=", "/")
            spellings += (quoted(lead + quote(address.replace("\\", ""))) for lead in leads)
    return list(dict.fromkeys(spellings))


def _escaped_spellings(typed_term: _Term) -> list[str]:
    """Return a word or a phrase with its special letters JSON-escaped, once for each common capitalisation.

    A search ignores case, but `Ü` and `ü` have different escapes. An ASCII term, or a test of a field, has none.
    """
    if typed_term.text.isascii() or not _WORD_OR_PHRASE.fullmatch(quote_masking.hidden(typed_term.text)):
        return []
    term = composed(typed_term.text)
    backslash = r"\\" if '"' in term else "\\"  # In quotes, the parser would decode an escape.

    # For the capitalisation of a sentence, skip what precedes the first word: `msg=`, a wildcard or a quote.
    words = term.removeprefix("msg=").lstrip('*"')
    as_sentence = term.removesuffix(words) + words.capitalize()
    spellings = []
    for cased in (term, term.lower(), as_sentence, term.title(), term.upper()):
        if len(cased) == len(term):  # The capital of `ß` has two letters.
            # ASCII characters stay as they were typed. `json.dumps` gives the escape of any other one, between quotes.
            characters = (
                typed if typed.isascii() else json.dumps(letter)[1:-1].replace("\\", backslash)
                for typed, letter in zip(term, cased, strict=True)
            )
            spellings.append("".join(characters))
    return list(dict.fromkeys(spellings))
