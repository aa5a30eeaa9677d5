"""Recognises the texts of queries that meant something else up to 0.10.0.

Those releases took some filters for words, such as `@record(status)>=500` and `dur >1s`. In a search without a leading
`> `, they also took each `|` for a word, up to the first `| extract "` or `| regexp "`. And they found a
bare number inside longer ones, as only a quoted one is found today.
"""

import functools
import re

from common.errors import RequestError
from common.query.conditions import bare_numbers
from common.query.hints.doubtful_exclusions import doubtful_exclusion
from common.query.stages.stats import Stats
from common.query.syntax import parser
from common.query.syntax.ingestion_drop_queries import parse_drop
from common.query.syntax.split_query_text import read_pipeline

_QUOTED = r'(?s)"(?:[^"\\]|\\.)*"'
_FORMER_WORD = re.compile(
    r"""(?x)
    (?<![^\s(|-]) (?i:@error|@record) \([^()]*\) (?:[=~<>!]|\s*:)
    | (?<![^\s(|-]) @shape \([^()]*\) \s*:
    | [\w")] \s+ (?: [<>][0-9.]+[a-df-zA-DF-Zµ][\w.]* (?![^\s)]) | [!<>]?=[/*(@.^-] | ==[\w"/*(@.^-] | !~\S )
    | [\w")] \s+ ~["^a-zA-Z(]
    | [\w")] \s+ [<>]-?[0-9.]+\w* \|
    | level \s+ [<>][a-zA-Z]+ (?![^\s)|])
    """
)
# These were words or fields in a drop, and are errors today: a formula, a test of `@time`, and a stage inside a word.
_FORMER_DROP_TERM = (
    r"\b(?:seconds|bytes|abs|floor|ceil|round)\([^()|]+\)[!=<>]|[\w.][*+%][\w.]+[<>]=?[0-9]|@time[=!<>]"
    r"|[^\s|]\|\s*[a-zA-Z]+\s|\Astats\s+[\w.]+\("
)
_FORMER_TABLE = r"(?i)(?:^|\|)\s*stats\s"
_FORMER_FIRST_STAGE = r'(?<!\S)\|\s+(?:extract|regexp)\s*"'
_FORMER_PART_OF_WORD = r"[^\s)\"]\|\s*(?i:(?:fields|fill|format|rename|top)\s+[^\s|]|where\()"


@functools.lru_cache(maxsize=4_096)
def with_quoted_numbers(query: str) -> str:
    """Put the bare numbers of a query from 0.10.0 or earlier in quotes, so that it finds what it found there."""
    for start, end in bare_numbers.spans(query):
        if re.match(_FORMER_PART_OF_WORD, query[end - 1 :]):  # `has_new_meaning` must still recognise `7|top host`.
            continue
        # In `GET | 404` the `|` is a word, but before a quote it would begin a filter.
        joint = "AND " if query[:start].rstrip().endswith("|") else ""
        query = f'{query[:start]}{joint}"{query[start:end]}"{query[end:]}'
    return query


def has_new_meaning(query: str) -> bool:
    """True if a query that was valid up to 0.10.0 means something else today, or is no longer valid."""
    pipeline = read_pipeline(query, has_topics=False)
    unquoted = re.sub(_QUOTED, '""', query)
    if pipeline.mistake:
        return True
    for part, following in zip(pipeline.parts, [*pipeline.parts[1:], None], strict=True):
        if not (part.is_on_messages or part.keyword == Stats.keyword):  # A condition on columns never had words.
            continue
        typed = re.sub(_QUOTED, '""', query[part.start : following.start if following else None])
        if _FORMER_WORD.search(typed):
            return True
        if following and part.is_filter and re.search(_FORMER_PART_OF_WORD, f"{typed}{following.written}"):
            return True

    was_pipeline = parser.without_prefix(query) != query or re.search(_FORMER_TABLE, unquoted)
    if was_pipeline or len(pipeline.parts) == 1:
        return False
    first_stage = query.rindex("|", 0, pipeline.parts[1].start)
    return not re.compile(_FORMER_FIRST_STAGE).match(query, first_stage)


def mistake_of_earlier_drop(query: str, *, has_topics: bool) -> str:
    """Return the mistake of a `drop` that was accepted up to 0.10.0, such as `@record(env)=test`; "" for any other.

    A host must still start with such a drop, so it is ignored, and the status names it.
    """
    try:
        parse_drop(query, has_topics=has_topics)
    except RequestError as error:
        unquoted = re.sub(_QUOTED, '""', query)
        was_pipeline = parser.without_prefix(query) != query
        had_word = _FORMER_WORD.search(unquoted) or (not was_pipeline and re.search(_FORMER_DROP_TERM, unquoted))
        if had_word or doubtful_exclusion(query, has_topics=has_topics):
            return str(error)
    return ""
