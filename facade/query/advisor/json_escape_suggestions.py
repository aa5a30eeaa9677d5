r"""Suggests also searching for the JSON-escaped form of non-ASCII words, such as `M\u00fcller` for `Müller`.

Python's `json.dumps` and PHP's `json_encode` escape every character beyond ASCII. Where such JSON is only a part of a
message's text, the escapes are stored as they were written, and a normal search misses them.
"""

import json
import re
import time
from collections.abc import Callable

from common.errors import QueryError
from common.query.editor.editor_outline import outline
from common.query.syntax.parser import without_prefix
from common.query.values.text_normalisation import composed
from facade.api import query_string
from facade.query.advisor.field_and_value_lookups import StoredLog, range_of
from facade.query.advisor.findings import Correction
from facade.query.advisor.rewriting import MAX_CHARACTERS, CorrectedQuery, quote_masking
from facade.query.handler_dependencies import QueryServices

BRIEF_S = 0.05  # For an answer with matches, a search of this check starts no further request after this time.

_TERM = re.compile(
    r"""
    (?<![^\s(]) (?P<minus> -(?!-) )?
    (?P<text> (?:msg=\*?)? (?: "[^"]*"\*? | [^\s()"=~<>]+ ) )  # a phrase or a word
    (?! [^\s)] | \s+!?[=~<>] )  # that ends here, and is not the name of a field
    | [=~<>] \s* (?: \([^()]*\) | \S+ )  # the value of a field, which stays
    """,
    re.VERBOSE | re.ASCII,
)


def correction(
    services: QueryServices,
    parameters: query_string.Parameters,
    must_end: Callable[[], bool],
    *,
    has_matches: bool | None,
    reads_stages: bool,
) -> Correction | None:
    """Suggest a version of the last `q` that also matches JSON-escaped spellings of its words.

    Returns None unless brief searches of the log show that this changes the matches. `has_matches` says whether the
    original query found anything (None if unknown), and `reads_stages` whether the route accepts stages.
    """
    *other_queries, text = query_string.as_list(parameters.get("q", ""))
    if text.isascii() or len(text) > MAX_CHARACTERS:
        return None

    # Split the query into its search (`typed`) and its stages. Quoted texts are hidden meanwhile, so that a `|` or a
    # blank in quotes does not split them.
    typed, pipe, stages = map(quote_masking.revealed, quote_masking.hidden(without_prefix(text)).partition("|"))
    terms = [quote_masking.revealed(term["text"] or "") for term in _TERM.finditer(quote_masking.hidden(typed))]
    spellings = [spelling for term in terms for spelling in _escaped_spellings(term)]
    if not spellings:
        return None

    # Confirm in two searches that the escapes occur in the log, and that allowing them changes the matches.
    log = StoredLog(services, range_of(parameters), must_end)
    filters = "".join(f"({other}) " for other in other_queries if other.strip() and "|" not in other)
    widest = _widened(typed, lambda _spelling: True)
    any_spelling = " OR ".join(spellings)  # This search is the cheaper one, and in most logs it ends the check.
    changed_matches = f"(({widest}) -({typed})) OR (({typed}) -({widest}))"  # A negated term loses matches.
    for condition in (any_spelling, changed_matches):
        search = f"{filters}({condition})"

        # A query that already has matches must not be delayed, so its check gets only BRIEF_S.
        is_found = log.has_match(search, time.monotonic() + BRIEF_S) if has_matches else log.finds(search)
        if not is_found:
            return None

    # Build the suggestion, without the spellings that the log certainly lacks. It must still parse.
    corrected = _widened(typed, lambda spelling: log.finds(spelling) is not False) + pipe + stages
    try:
        is_table = reads_stages and outline(corrected, has_topics=services.has_topics).table is not None
    except QueryError:
        return None

    if has_matches is None:
        has_matches = log.finds(typed)
    sentence = "Some messages spell these characters as JSON escapes."
    return Correction(CorrectedQuery(corrected, {}, [sentence], is_table), may_run=has_matches is False)


def _widened(search: str, is_wanted: Callable[[str], bool]) -> str:
    """Replace each word and phrase of a search with `(word OR escaped …)`, using the spellings `is_wanted` accepts."""

    def widen(term: re.Match[str]) -> str:
        typed = quote_masking.revealed(term["text"] or "")
        spellings = list(filter(is_wanted, _escaped_spellings(typed)))
        if not spellings:
            return term[0]
        return f"{term['minus'] or ''}({' OR '.join([typed, *spellings])})"

    return quote_masking.revealed(_TERM.sub(widen, quote_masking.hidden(search)))


def _escaped_spellings(term: str) -> list[str]:
    """Return a non-ASCII term with its special letters JSON-escaped, once for each common capitalisation.

    A search ignores case, but `Ü` and `ü` have different escapes. An ASCII term has no such spellings.
    """
    if term.isascii():
        return []
    term = composed(term)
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
