"""Suggests what to search for when text from a ticket, a mail or another program has been pasted.

Such text has a value with something around it: punctuation, a label, or characters that cannot be seen. It has several
*readings*, each of which leaves out more than the one before, and the first that finds a message is suggested:

1. without invisible characters;
2. also without the punctuation around each word, so that `[4711],` is `4711` and `"order": 4711` tests that field;
3. only its *identifiers*, such as `4711` in `Your order #4711 has shipped.`

No reading drops or shortens an identifier, or drops a condition that the user has typed, because lines about something
else would pass for the answer.
"""

import functools
import re
import unicodedata
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from common.errors import QueryError
from common.query import stages
from common.query.editor.editor_outline import outline
from common.query.syntax.parser import without_prefix
from common.query.syntax.quoting import quoted
from common.text.invisible_characters import without_invisible
from facade.api import query_string
from facade.query.advisor import other_spellings
from facade.query.advisor.field_and_value_lookups import StoredLog, differing_matches, filters_beside
from facade.query.advisor.findings import Correction
from facade.query.advisor.rewriting import MAX_CHARACTERS, CorrectedQuery, ambiguities, quote_masking
from facade.query.advisor.rewriting.draft_query import LogFacts
from facade.query.handler_dependencies import QueryServices

IDENTIFIER_CHARACTERS = 4  # A shorter number, such as a status, says nothing without its label.
PORT_DIGITS = 5  # In `db:5432`, the name is not a label.

_INVISIBLE = "The text has characters that are invisible, or that only look like ordinary ones."
_PUNCTUATION = "The punctuation around a word is searched for too."
_LABEL = "Messages have the identifier without the text around it."
_LIST = "No message has all of these identifiers. OR finds any of them."

# A value begins and ends with a letter or a digit, or with one of the signs that paths, addresses and wildcards have.
_VALUE = re.compile(r"(?:[/@$]|\.+(?=[^\W\d]|/)|[-+](?=\d)|(?<!\*)\*(?!\*))?\w(?:.*[\w/%+])?(?:-?\*(?!\*))?", re.DOTALL)
_QUOTES = "\"'`\u2018-\u201f«»"
_PIECE = re.compile(
    rf"""
    # an operator or an exclusion
    (?P<syntax> (?:AND|OR)(?!\S) | (?:NOT\s+|-(?=[\w"(@])) (?:\([^()]*\)|"[^"]*"|\S)+ )
    # the test of a field, such as `status>=500`
    | (?P<condition> (?P<field> @\w+\([^()]*\) | @?\w[\w.-]*+ ) \s*
        (?P<operator> !?~ | != | [<>]=?(?!\S*>) | ==?(?!>) ) \s* (?P<operand> (?:\([^()]*\)|"[^"]*"|\S)+ ) )
    # a phrase
    | "[^"]*"(?!\s*[:=]) \S*
    # a label and its value, as in JSON, YAML or prose
    | [^\w\s]*? (?P<name> [^\W\d][\w.-]*+ )
        (?P<mark> \\?[{_QUOTES}*\]]*+ \s*+ (?: :(?![/\\:]) | =>? | (?=\#) ) \**+ \s*+ )
        (?P<value> \#?\s*+ (?:"[^"]*"|[^\s,{{]|,(?![{_QUOTES}\\]))++ (?<!:) ,? )
    # a word; a brace ends it, because a nested name may follow
    | [^\s{{]+ \{{? | \{{
    """,
    re.VERBOSE,
)
_ID_NAME = re.compile(r"(?:\b|_)(?i:id)$|I[dD]$")
_ID_VALUE = re.compile(rf"\d{{{PORT_DIGITS + 1}}}|\w@\w")
_GROUPED_DIGITS = re.compile(r"(?<=\d)[\xa0\u2007\u2009\u200a\u202f](?=\d{3}(?!\d))")
_DELIMITERS = re.compile(r"""[\s"`,;&|=<>()\[\]{}\\]|'(?![\w.+-]*@)""")  # o'brien@example.org is one identifier.
# An empty answer to such a query is no sign of pasted text.
_OTHER_LANGUAGE = re.compile(
    r'(?i)\A(?:select|where) |\{ ?[\w.]+ ?[=!]~?"|\|[=~]|\w:[\[(<>]| (?:in ?[(\[]|like |between )'
    r"|(?<![^\s(])[!+][^\W\d]|&&|\|\||\w:\S*\?"
)
_NEEDLESS_PARENTHESES = re.compile(r"(?<!\S)(?<!NOT )(?<!= )\(((?:[^()]|\([^()]*\))*+)\)(?!\S)")
_STAGES = re.compile(rf"\|\s*(?:{'|'.join(stages.by_keyword())})\b.*", re.DOTALL)


class _PasteReading(NamedTuple):
    """A search that a pasted text may stand for. It `is_certain` if it cannot be about anything else."""

    search: str
    explanation: str
    is_certain: bool


class _PastedPiece(NamedTuple):
    """A word of a text, or a name with its value.

    Attributes:
        term: what it is in a query, without its punctuation; "" if it has nothing else.
        identifiers: the terms for those in it.
        is_condition: the user has typed it as a part of a query, so every reading has it.
        is_pasted: nobody would type it like this in a query.
        is_certain: its punctuation cannot have been meant.
        has_foreign_label: its identifier has a name that is not a field of the log.
        missing_field: that name, if it was written as the test of a field.
        is_also_elsewhere: its name is a field, but some messages have the identifier outside that field.
    """

    term: str
    identifiers: Sequence[str] = ()
    is_condition: bool = False
    is_pasted: bool = False
    is_certain: bool = True
    has_foreign_label: bool = False
    missing_field: str = ""
    is_also_elsewhere: bool = False


@functools.lru_cache(maxsize=256)
def may_apply(query: str, *, has_matches: bool) -> bool:
    """Check without the log whether a query has anything that may have been copied along with a value.

    A query with matches is left alone, unless one value has fallen into several terms, as `"4711",` does.
    """
    if len(query) > MAX_CHARACTERS:
        return False
    typed, _ = _split(query)
    if has_matches:
        return bool(re.search(r'\S\s+\S|\A".*".', typed)) and is_one_value(typed)
    return any(_readings(typed, LogFacts()))


def is_one_value(text: str) -> bool:
    """True for an identifier with nothing but punctuation or invisible characters around it."""
    if len(text) > MAX_CHARACTERS or not re.search(r"[\d@]", text):
        return False
    value = _value_in(_visible(_GROUPED_DIGITS.sub("", text), ""))
    is_query = text.strip().strip("()") in (value, f'"{value}"') and text.count("(") == text.count(")")
    return _is_identifier(value) and not (is_query or _DELIMITERS.search(value) or re.match(r"-\S", text))


def correction(
    services: QueryServices,
    parameters: query_string.Parameters,
    log: StoredLog,
    rewritten: CorrectedQuery | None,
    *,
    has_matches: bool | None,
    reads_stages: bool,
) -> Correction | None:
    """Suggest the first reading of the last `q` that finds a message.

    `rewritten` is the query's translation from another language, if it has one. That is preferred if it finds
    something. `has_matches` is None if that is unknown, and `reads_stages` says that the route accepts tables.
    """
    text = query_string.as_list(parameters.get("q", ""))[-1]
    if len(text) > MAX_CHARACTERS or (rewritten and (rewritten.parameters or _OTHER_LANGUAGE.search(text))):
        return None
    typed, later_stages = _split(text)
    # Only the log tells whether the name in `order_id=4711` is a field or a label.
    if not may_apply(text, has_matches=False) and not any(_readings(typed, log)):
        return None

    filters = filters_beside(parameters)
    if has_matches is None or filters or later_stages:
        has_matches = _is_valid(typed, services) and log.finds(typed)
    if has_matches and not may_apply(text, has_matches=True):
        return None
    if rewritten and _is_better(rewritten, typed, log):
        return None

    for search, explanation, is_certain in _readings(typed, log):
        # The address may occur only in an access log, where it has %40 in place of @.
        wider = other_spellings.with_url_spellings(search, services.formats)
        for candidate in dict.fromkeys((search, wider)):
            query = f"{candidate} {later_stages}".strip()
            if not _is_valid(query, services):
                continue
            is_found = log.finds(f"{filters}({differing_matches(candidate, typed) if has_matches else candidate})")
            # In a large log, one of the two searches may run out of time. The reading is then only offered.
            if is_found or (is_found is None and is_certain and has_matches is False):
                outlined = outline(query, has_topics=services.has_topics, formats=services.formats)
                is_table = outlined.table is not None if reads_stages else outlined.is_computed
                explanations = [explanation] if is_certain else [explanation, ambiguities.WARNING]
                may_run = is_certain and bool(is_found) and has_matches is False
                return Correction(CorrectedQuery(query, {}, explanations, is_table), may_run)
    return None


def _is_better(rewritten: CorrectedQuery, typed: str, log: StoredLog) -> bool:
    """True if the translation of a search is to be suggested, rather than one of its readings."""
    if is_one_value(typed):  # `'4711'` would become `"4711"`, which also finds longer numbers.
        return False
    if any(_piece_of(match, log).is_also_elsewhere for match in _PIECE.finditer(typed)):
        return False
    translated, _ = _split(rewritten.query)
    has_identifier = bool(_word(_visible(typed.replace(":", " "), "")).identifiers)
    may_be_pasted = has_identifier or may_apply(translated, has_matches=False)
    return not may_be_pasted or log.finds(translated) is not False


def _is_valid(query: str, services: QueryServices) -> bool:
    try:
        outline(query, has_topics=services.has_topics, formats=services.formats)
    except QueryError:
        return False
    return True


def _split(query: str) -> tuple[str, str]:
    """Split a query into its search and its stages. The query need not be valid."""
    query = without_prefix(query)
    found = _STAGES.search(quote_masking.hidden(query))
    end = found.start() if found else len(query)
    return query[:end].strip(" \t\r\n"), query[end:]


def _readings(typed: str, log: LogFacts) -> Iterator[_PasteReading]:
    """Yield the different readings of a search, from the most literal one."""
    seen = {re.sub(r"(?a)\s+", " ", typed), ""}
    # A no-break space between digits usually separates thousands. An invisible character may stand for a space.
    visible = [_visible(_GROUPED_DIGITS.sub("", typed), ""), _visible(typed, " ")]
    if re.search(r"\d\s+\d", visible[1]):  # A number must not fall into parts.
        visible[1] = visible[0]
    for text in dict.fromkeys(visible):
        unwrapped = list(_unwrapped(text, log))
        # The text as it is would find only the lines that happen to have its punctuation.
        is_wrapped = any(reading.is_certain and reading.search != text for reading in unwrapped)
        for reading in unwrapped if is_wrapped else [_PasteReading(text, _INVISIBLE, is_certain=True), *unwrapped]:
            if reading.search not in seen:
                seen.add(reading.search)
                yield reading


def _visible(text: str, filler: str) -> str:
    """Replace invisible characters with `filler`, and the likes of no-break spaces and wide digits with plain ones."""
    return " ".join(unicodedata.normalize("NFKC", without_invisible(text, filler).replace("№", "#")).split())


def _unwrapped(text: str, log: LogFacts) -> Iterator[_PasteReading]:
    """Yield a text without its punctuation, and then only its identifiers. Yield nothing for an ordinary query."""
    # Parentheses around OR are syntax, so they stay. So does the pipe in `host=b| took=100`, which has its own hint.
    if re.search(r"\(.* OR .*\)|=[^\s=]+\|", text):
        return
    text = quote_masking.revealed(_NEEDLESS_PARENTHESES.sub(r"\1", quote_masking.hidden(text)))
    pieces = [_piece_of(match, log) for match in _PIECE.finditer(text)]
    if not any(piece.is_pasted for piece in pieces):
        return
    terms = [piece.term for piece in pieces if piece.term]
    identifiers = [identifier for piece in pieces for identifier in piece.identifiers]

    # Another program's label is rarely the log's, and with it a search would miss most lines about the identifier.
    if not any(piece.has_foreign_label or piece.is_also_elsewhere for piece in pieces):
        yield _PasteReading(" ".join(terms), _PUNCTUATION, is_certain=all(piece.is_certain for piece in pieces))
    if identifiers:
        kept = (term for piece in pieces for term in ([piece.term] if piece.is_condition else piece.identifiers))
        missing = [f"No message has a field {piece.missing_field}." for piece in pieces if piece.missing_field]
        yield _PasteReading(" ".join(kept), " ".join([*missing, _LABEL]), is_certain=False)
    if len(identifiers) > 1 and identifiers == [word for word in map(_value_in, _DELIMITERS.split(text)) if word]:
        yield _PasteReading(" OR ".join(identifiers), _LIST, is_certain=False)


def _piece_of(match: re.Match[str], log: LogFacts) -> _PastedPiece:
    """Interpret a match of _PIECE, which is syntax, a name with a value, or a word."""
    typed = match[0]
    name = match["field"] or match["name"]
    mark = match["operator"] or match["mark"]
    wrapped = match["operand"] or match["value"] or ""
    if match["syntax"] or (match["condition"] and (mark not in ("=", "==") or wrapped.startswith("("))):
        return _PastedPiece(typed, is_condition=True)
    value = _value_in(wrapped)
    if not value:
        return _word(typed)

    is_identifier = _is_identifier(value)
    has_field = name.startswith("@") or name in ("level", "msg") or log.has_field(name)
    is_like_place = ":" in value or len(value) <= PORT_DIGITS or not is_identifier  # `db:5432`, `app.py:17:3`
    if is_like_place and f"{name}:{value}" in typed and not has_field:
        return _word(typed)

    is_field = has_field is not False and "#" not in wrapped
    test = f"{name}={_term_for(value)}"
    is_like_query = typed.startswith(name) and wrapped in (value, f'"{value}"') and (match["condition"] or mark == ":")
    if is_like_query and (is_field or not is_identifier):
        return _PastedPiece(typed if match["condition"] else test, is_condition=True)
    if is_identifier:
        # A pasted `order_id: 4711` asks for all lines about that order. `took_ms: 4711` asks only about its field.
        names_one_thing = is_field and not match["condition"] and (_ID_NAME.search(name) or _ID_VALUE.search(value))
        return _PastedPiece(
            test,
            _word(wrapped).identifiers,
            is_pasted=True,
            has_foreign_label=not is_field,
            missing_field=name if match["condition"] and not is_field else "",
            is_also_elsewhere=bool(names_one_thing and log.finds(f"{_term_for(value)} -{test}")),
        )
    return _PastedPiece(
        test if is_field else f"{_term_for(name)} {_term_for(value)}",
        _word(wrapped).identifiers,
        is_condition=is_field and bool(match["condition"]),
        is_pasted=True,
        is_certain=is_field,
    )


def _word(typed: str) -> _PastedPiece:
    """Interpret a word, a phrase, or mere punctuation."""
    value = _value_in(typed)
    words = [_value_in(word) for word in _DELIMITERS.split(value)]
    identifiers = [_term_for(word) for word in words if _is_identifier(word)]
    if typed in ("*", f'"{value}"'):
        return _PastedPiece(typed, identifiers, is_pasted=bool(identifiers and re.search("#|: ", value)))
    if identifiers and len(words) > 1:  # as in `Order(id=4711)`
        return _PastedPiece(_term_for(value), identifiers, is_pasted=True, has_foreign_label=True)
    if not identifiers and _ID_NAME.search(value):  # a label without a colon, as in `order id 4711`
        return _PastedPiece(_term_for(value), is_pasted=True, has_foreign_label=True)
    if typed == value:
        return _PastedPiece(typed, identifiers)
    # Around an ordinary word, as in `[error]` or `close()`, the punctuation may have been meant.
    return _PastedPiece(
        value and _term_for(value), identifiers, is_pasted=True, is_certain=not value or _is_identifier(value)
    )


def _value_in(text: str) -> str:
    """Strip the punctuation around a value, and the backslashes of JSON inside JSON."""
    match = _VALUE.search(text)
    return match[0] if match else ""


def _is_identifier(value: str) -> bool:
    """True for a value that names one thing, such as an order number, a trace id or an e-mail address."""
    return len(value) >= IDENTIFIER_CHARACTERS and " " not in value and bool(re.search(r"\d|\w@\w", value))


def _term_for(value: str) -> str:
    """Write a value as a word, or in quotes if it would be read as syntax."""
    is_plain = re.fullmatch(r'[^\s"()=~<>|\\-][^\s"()=~<>|\\]*', value) and value not in ("AND", "OR", "NOT")
    return value if is_plain else quoted(value)
