"""Corrects a first guess at a query, by the table in `rewrites`. What a query matches never depends on this package."""

import functools
import itertools
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from common.errors import QueryError
from common.query import parser, stages
from common.query.outline import MARK, outline
from common.query.parts import read_pipeline
from facade.query.advisor.guesses import doubts, quotes, rewrites
from facade.query.advisor.guesses.draft import Doubt, Draft, LogFacts
from facade.query.advisor.guesses.rewrites import Rewrite

CHARACTERS = 1_000  # A longer query is not corrected, because some patterns take quadratic time.
PASSES = 4  # One rewrite may enable an earlier one, so a condition is rewritten up to this many times.

_PIPE = (
    r"(?<!\S)\|(?!\|)|(?<!\|)\|(?= |(?:stats|where|sort|limit|top|head|extract|regexp|math|fields) |(?:json|count)\b)"
)
_DEFINED_NAME = r'(?i)(?:\bas "?|<(?=[\w.]+>))([\w.]+)'
_CONDITION_OF_FUNCTION = r"(?i)(?:(?<=\bif \()|(?<=\bif\())((?:[^()]|\([^()]*\))*)"
_compiled = functools.cache(re.compile)  # The parsers' many patterns would push these out of the cache of `re`.


class CorrectedQuery(NamedTuple):
    """A valid query, the parameters that change with it, and the reasons for its corrections.

    Attributes:
        doubts: why it may not mean what was typed.
        only_narrows: it only puts a sentence in quotes, whose words find it anyway.
    """

    query: str
    parameters: Mapping[str, str]
    sentences: Sequence[str]
    is_table: bool = False
    doubts: Sequence[Doubt] = ()
    only_narrows: bool = False


def may_be_foreign(text: str) -> bool:
    """False if no rewrite of the spelling can apply to a query. This test is much cheaper than `corrected`."""
    if len(text) > CHARACTERS:
        return False
    query = _normalised(text)
    if "|" in query:
        return True
    for rules, subject in ((rewrites.WHOLE_QUERY, query), (rewrites.CONDITIONS, _without_spaced_operators(query))):
        for rule in rules:
            if not rule.needs_log and _compiled(rule.pattern).search(subject):
                return True
    return False


def corrected(
    text: str,
    log: LogFacts | None = None,
    *,
    has_topics: bool = False,
    reads_stages: bool = False,
    columns: Mapping[str, str] | None = None,
    other_queries: Sequence[str] = (),
) -> CorrectedQuery | None:
    """The query that was probably meant; None if it needs no correction, or if the corrections do not make it valid.

    Args:
        text: the query, which need not be valid.
        log: tells which fields and values exist. Without it, only the spelling is corrected.
        has_topics: see `common.query.parser.parse`.
        reads_stages: its reader takes stages without the mark of a pipeline, as /v1/table and the page do.
        columns: the parameters that name fields, such as `by`.
        other_queries: those of the same request, whose stages may make fields.
    """
    if len(text) > CHARACTERS or quotes.revealed(text) != text:
        return None
    if not (log or columns or may_be_foreign(text)):
        return None
    is_marked = parser.is_pipeline(text)
    draft = Draft(log or LogFacts(), frozenset(re.findall(_DEFINED_NAME, " ".join([text, *other_queries]))))
    query = _normalised(text)
    if any(_compiled(pattern).search(query) for pattern in rewrites.UNTRANSLATABLE):
        return None
    draft.dialects = {dialect for dialect, sign in rewrites.DIALECTS.items() if _compiled(sign).search(query)}
    doubts.check_typed(query, draft)
    query = _rewritten(query, rewrites.WHOLE_QUERY, draft)
    query = _correct_pipeline(query, draft, has_topics=has_topics, is_plain=not (reads_stages or is_marked))
    draft.is_on_messages = True
    for parameter, names in (columns or {}).items():
        is_numeric_level = (parameter, names) == ("of", "level")  # @level has no numbers.
        if not is_numeric_level and (meant := _correct_columns(names, draft)) != names:
            draft.parameters[parameter] = meant
    if not draft.sentences and (reads_stages or "|" not in query):
        return None
    query = (MARK if is_marked else "") + (query or "*")
    suggestion = _validated(query, draft, has_topics=has_topics, reads_stages=reads_stages)
    if suggestion and suggestion.is_table and columns:
        return _with_groups(suggestion, columns, has_topics=has_topics)
    return suggestion


def _normalised(text: str) -> str:
    """Prepare a query for rewriting: mask literals, collapse whitespace and remove the pipeline prefix."""
    query = re.sub(r"(?a)\s+", " ", quotes.hidden(text)).strip().removeprefix(MARK)
    return f"| {query}" if re.match(r"stats [\w.]+\(", query) else query


def _without_spaced_operators(condition: str) -> str:
    """Spaces around an operator are valid. They are removed so that the patterns need not allow for them."""
    return quotes.hidden(_compiled(rewrites.SPACED_OPERATOR).sub(r"\1\2\3\4", condition))


def _with_groups(table: CorrectedQuery, columns: Mapping[str, str], *, has_topics: bool) -> CorrectedQuery:
    """Move the `by` or `group` parameter into a table query, and add an explanation for each dropped parameter."""
    unused = {name: table.parameters.get(name, typed) for name, typed in columns.items()}
    grouping = "by" if "by" in unused else "group"
    query = table.query
    if grouping in unused:
        ends_with_stats = _keyword(re.split(_PIPE, quotes.hidden(query))[-1].strip()) == "stats"
        grouped = f"{query}{'' if ends_with_stats else ' | stats count()'} by {unused[grouping]}"
        is_grouped_already = re.search(r"(?i) by |\| top ", quotes.hidden(query))
        with suppress(QueryError):
            if not is_grouped_already and outline(grouped, has_topics=has_topics).table:
                query = grouped
                del unused[grouping]
    sentences = [*table.sentences, *(f"The table leaves out {name}={value}." for name, value in unused.items())]
    parameters = {name: value for name, value in table.parameters.items() if name not in columns}
    return CorrectedQuery(query, parameters, sentences, is_table=True, doubts=[Doubt()] if unused else table.doubts)


def _validated(query: str, draft: Draft, *, has_topics: bool, reads_stages: bool) -> CorrectedQuery | None:
    """The suggestion for a rewritten query, with the mark that its stages need; None unless it is valid and new."""
    has_pipes = bool(re.search(_PIPE, query))
    query = quotes.revealed(query)
    try:
        outlined = outline(query, has_topics=has_topics)
    except QueryError:
        return None
    if has_pipes and not outlined.stages:  # Some stage was not understood.
        return None
    is_table = outlined.table is not None if reads_stages else outlined.is_computed
    if not draft.sentences:  # The query is in our own language, and lacks at most its mark.
        draft.doubts.clear()
    if is_table and not reads_stages:
        draft.sentences.append(rewrites.NEEDS_TABLE)
    elif not is_table and _needs_mark(query, outlined.stored, has_topics=has_topics):
        query = outlined.stored
        if not reads_stages:
            draft.sentences.append(rewrites.NEEDS_MARK)
    if not draft.sentences:
        return None
    only_narrows = draft.quoted_sentences == len(draft.sentences) and " or " not in query  # `or` may have meant OR.
    return CorrectedQuery(query, draft.parameters, draft.sentences, is_table, draft.doubts, only_narrows)


def _correct_pipeline(query: str, draft: Draft, *, has_topics: bool, is_plain: bool) -> str:
    """Correct the first condition and each stage. `is_plain` says that the reader takes a `|` for a word."""
    first, *raw_stages = (part.strip() for part in re.split(_PIPE, query))
    is_invalid = bool(raw_stages and read_pipeline(quotes.revealed(query), has_topics=has_topics).mistake)
    if is_invalid:
        respelled = (
            part if _keyword(part) == "where" else _rewritten(part, rewrites.STAGES, draft) for part in raw_stages
        )
        raw_stages = [stage for part in respelled for stage in part.split(" | ") if stage]
    draft.made |= frozenset(re.findall(_DEFINED_NAME, " ".join(raw_stages)))

    filters = [_correct_condition(first, draft)]
    later_stages: list[str] = []
    for stage in raw_stages:
        keyword = _keyword(stage)
        if not keyword and not later_stages and re.match(r'[-("]|NOT |[\w.@-]+ ?[=~<>!]', stage):
            filters.append(_correct_condition(re.sub(r"\A\(([^()]*)\)\Z", r"\1", stage), draft))
        elif keyword in ("", "where"):
            is_checked = draft.is_on_messages or is_invalid or draft.renamed
            condition = re.sub(r"\A\w+ ?", "", stage) if keyword else stage
            later_stages.append(f"{keyword} {_correct_condition(condition, draft)}".strip() if is_checked else stage)
        elif keyword in ("extract", "regexp"):
            later_stages.append(stage)
        else:
            later_stages.append(_correct_stage(stage, draft))
            if keyword in ("stats", "top", "fields"):
                draft.is_on_messages = False

    if len(filters) > 1 and is_plain and not draft.sentences:
        draft.sentences.append("Conditions stand side by side, without a |.")
    filters = [condition for condition in filters if condition]
    if len(filters) > 1:
        filters = [f"({condition})" if " OR " in condition else condition for condition in filters]
    search = " ".join(filters)
    conditions = [
        stage[len("where ") :] for stage in itertools.takewhile(lambda stage: _keyword(stage) == "where", later_stages)
    ]
    selection = " ".join(f"({each})" for each in (search, *conditions) if each)
    doubts.check_missing_values(selection, draft, has_topics=has_topics)
    doubts.check_missing_groups(selection, later_stages, draft)
    return " | ".join([search, *later_stages]).strip()


def _keyword(stage: str) -> str:
    """The keyword of a stage; "" for a filter without one, and for an unknown stage."""
    word = re.match(r'\w+(?![^\s("])(?! ?[=~<>!])', stage)
    for keyword, stage_class in stages.by_keyword().items():
        if word and word[0].lower() in (keyword, *stage_class.aliases):
            return keyword
    return ""


def _correct_condition(text: str, draft: Draft) -> str:
    """Rewrite a condition until it is stable, at most PASSES times, and note the doubts about the result."""
    for _ in range(PASSES):
        before = _without_spaced_operators(text)
        text = _rewritten(before, rewrites.CONDITIONS, draft)
        if text == before:
            break
        text = re.sub(r"(?i)\A(?:and )+|(?: and)+\Z| and(?= and )", "", text)  # A term beside it was removed.
    doubts.check_condition(text, draft)
    return text


def _correct_stage(text: str, draft: Draft) -> str:
    """Correct the names in a stage, and the conditions after its `if`s."""
    pieces = re.split(_CONDITION_OF_FUNCTION, text)
    pieces[::2] = [_rewritten(piece, rewrites.COLUMNS, draft) for piece in pieces[::2]]
    if draft.is_on_messages:
        start = draft.parameters.get("from")
        pieces[1::2] = [_correct_condition(piece, draft) for piece in pieces[1::2]]
        if draft.parameters.get("from") != start:  # That time was meant for one function only.
            draft.doubt()
    return "".join(pieces)


def _correct_columns(names: str, draft: Draft) -> str:
    """Correct a parameter such as `by`. Unlike in a stage, `level` is only the stored field there."""
    meant = []
    for typed in names.split(","):
        name = _rewritten(typed, rewrites.COLUMNS, draft) if re.fullmatch(r"[\w.@()]+", typed) else typed
        if name == "level" and name not in draft.made and draft.finds('level=* -"level"=*'):
            draft.sentences.append("@level finds more, because messages state their level in several ways.")
            name = "@level"
        if name != typed and name in ("msg", "@time"):  # These are no dimensions.
            draft.sentences.pop()
            name = typed
        meant.append(name)
    return ",".join(meant)


def _rewritten(text: str, rules: Sequence[Rewrite], draft: Draft) -> str:
    for rule in rules:
        result = _compiled(rule.pattern).sub(functools.partial(_replacement, rule, draft), text)
        if result != text:
            text = re.sub(" +", " ", quotes.hidden(result)).strip()
    return text


def _replacement(rule: Rewrite, draft: Draft, match: re.Match[str]) -> str:
    """The text that replaces one match of a rewrite rule. A change adds its explanation to the draft."""
    typed = match[0]
    if rule.unless_found:
        name = re.split("[!=]", typed)[0]
        if (draft.is_on_messages and name in draft.made) or draft.finds(typed.replace("!=", "=")):
            return typed
    meant = match.expand(rule.replacement) if isinstance(rule.replacement, str) else rule.replacement(match, draft)
    if meant is None or meant == typed:
        return typed
    if rule.doubtful and re.search(rule.doubtful, quotes.revealed(typed)):
        draft.doubt()
    if draft.is_on_messages or typed not in draft.renamed:  # Otherwise an earlier stage has explained it.
        draft.sentences.append(quotes.revealed(rule.sentence.format(typed=typed, meant=meant)))
    return meant


def _needs_mark(query: str, stored: str, *, has_topics: bool) -> bool:
    """True if a query needs the pipeline prefix: it fails to parse, or parses differently from its stored form."""
    try:
        return parser.parse(query, has_topics=has_topics) != parser.parse(stored, has_topics=has_topics)
    except QueryError:
        return True
