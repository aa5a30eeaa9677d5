"""Rewrites a mistyped query, or one in another tool's syntax, into the query that was probably meant.

For example, `level:error | head 5` becomes a query with `level=error` and `limit 5`. Start with `corrected`, which
applies the regular-expression rules in `rewrite_rules`. A `Draft` collects the explanations and the *ambiguities*:
reasons why the result may differ from what the user wanted. Quoted text is masked meanwhile, so that no rule changes it
(see `quote_masking`).

The result is only ever a suggestion. What a query matches never depends on this package.
"""

import functools
import itertools
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from common.errors import QueryError
from common.query import stages
from common.query.editor.editor_outline import outline
from common.query.syntax import parser
from common.query.syntax.split_query_text import read_pipeline
from facade.query.advisor.rewriting import ambiguities, quote_masking, rewrite_rules
from facade.query.advisor.rewriting.draft_query import Draft, LogFacts, NoLog, RewriteAmbiguity
from facade.query.advisor.rewriting.rewrite_rules import Rewrite

MAX_CHARACTERS = 1_000  # A longer query is not corrected, because some patterns take quadratic time.
MAX_PASSES = 4  # One rewrite may enable an earlier one, so a condition is rewritten up to this many times.

_PIPE = rf"(?<!\S)\|(?!\|)|(?<!\|)\|(?= |(?:{'|'.join(stages.by_keyword())}|head) |(?:json|count)\b)"
_DEFINED_NAME = r'(?i)(?:\bas "?|<(?=[\w.]+>))([\w.]+)'
_CONDITION_OF_FUNCTION = r"(?i)(?:(?<=\bif \()|(?<=\bif\())((?:[^()]|\([^()]*\))*)"
_compiled = functools.cache(re.compile)  # The parsers' many patterns would push these out of the cache of `re`.


class CorrectedQuery(NamedTuple):
    """A valid query, the parameters that change with it, and the reasons for its corrections.

    Attributes:
        ambiguities: why it may not mean what was typed.
        only_narrows: the only correction quotes a phrase, so the original query finds the same messages and more.
    """

    query: str
    parameters: Mapping[str, str]
    explanations: Sequence[str]
    is_table: bool = False
    ambiguities: Sequence[RewriteAmbiguity] = ()
    only_narrows: bool = False


def may_need_rewrite(text: str) -> bool:
    """Cheaply check whether any syntax rule might apply to a query. Rules that consult the log are not considered."""
    if len(text) > MAX_CHARACTERS:
        return False
    query = _normalised(text)
    if "|" in query:
        return True
    for rules, subject in (
        (rewrite_rules.WHOLE_QUERY, query),
        (rewrite_rules.CONDITIONS, _without_spaced_operators(query)),
    ):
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
    """Apply the rewrite rules to a query, and return the query that was probably meant, with explanations.

    Returns None if the query needs no correction, or if the corrections do not make it valid.

    Args:
        text: the query, which need not be valid.
        log: tells which fields and values exist. Without it, only the syntax is corrected.
        has_topics: topics are configured, so `@topic` is not an ordinary field.
        reads_stages: the caller accepts table queries, as /v1/table and the page do.
        columns: the request parameters that name fields, such as `by`.
        other_queries: the other queries of the request, whose stages may define fields.
    """
    # Give up on a long text, and on one that contains the characters with which quoted text is masked.
    if len(text) > MAX_CHARACTERS or quote_masking.revealed(text) != text:
        return None

    # Without a log and parameters, only syntax rules can apply, and a cheap test rules those out for most queries.
    if not (log or columns or may_need_rewrite(text)):
        return None

    draft = Draft(log or LogFacts(), frozenset(re.findall(_DEFINED_NAME, " ".join([text, *other_queries]))))
    query = _normalised(text)
    if any(_compiled(pattern).search(query) for pattern in rewrite_rules.UNTRANSLATABLE):
        return None

    # Recognise the languages that the query resembles, then rewrite it: first as a whole, then stage by stage.
    draft.dialects = {dialect for dialect, sign in rewrite_rules.DIALECTS.items() if _compiled(sign).search(query)}
    ambiguities.check_typed(query, draft)
    query = _apply_rules(query, rewrite_rules.WHOLE_QUERY, draft)
    query = _correct_pipeline(query, draft, has_topics=has_topics)

    # Correct the field names in other parameters. They refer to the messages, not to the result of a stage.
    draft.reads_messages = True
    for parameter, names in (columns or {}).items():
        # `of=level` asks for statistics, and `@level` has no numbers.
        is_numeric_level = (parameter, names) == ("of", "level")
        if not is_numeric_level and (meant := _correct_columns(names, draft)) != names:
            draft.parameters[parameter] = meant

    # Without any correction, go on only for what may be a table query that was sent to a search.
    if not draft.explanations and (reads_stages or "|" not in query):
        return None
    suggestion = _to_suggestion(query or "*", draft, has_topics=has_topics, reads_stages=reads_stages)
    if suggestion and suggestion.is_table and columns:
        return _with_groups(suggestion, columns, has_topics=has_topics)
    return suggestion


def certain_correction(text: str, *, has_topics: bool) -> CorrectedQuery | None:
    """Like `corrected`, but only for a mistake that is one whatever the log contains. The query may be a table."""
    suggestion = corrected(text, NoLog(), has_topics=has_topics, reads_stages=True) if may_need_rewrite(text) else None
    return None if suggestion is None or suggestion.only_narrows else suggestion


def _normalised(text: str) -> str:
    """Prepare a query for rewriting: mask literals, collapse whitespace and remove a leading `>`."""
    query = re.sub(r"(?a)\s+", " ", quote_masking.hidden(parser.without_prefix(text))).strip()
    return f"| {query}" if re.match(r"stats [\w.]+\(", query) else query


def _without_spaced_operators(condition: str) -> str:
    """Spaces around an operator are valid. They are removed so that the patterns need not allow for them."""
    condition = re.sub(r"(@\w+\([^()]*\)) ?(!?~) ?", r"\1\2", condition)  # so that the regular expression is masked
    return quote_masking.hidden(_compiled(rewrite_rules.SPACED_OPERATOR).sub(r"\1\2\3\4\5", condition))


def _with_groups(table: CorrectedQuery, columns: Mapping[str, str], *, has_topics: bool) -> CorrectedQuery:
    """Fold a count's `by` or `group` parameter into a suggested table query, as `… | stats count() by NAME`.

    A table takes no such parameters. Any in `columns` that cannot be folded in is dropped, with an explanation, and
    makes the suggestion ambiguous.
    """
    # Start with all parameters, in their corrected spelling. The one that is folded in is removed below.
    unused = {name: table.parameters.get(name, typed) for name, typed in columns.items()}
    grouping = "by" if "by" in unused else "group"
    query = table.query

    # Append the grouping, unless the query is grouped already or would become invalid.
    if grouping in unused:
        ends_with_stats = _keyword(re.split(_PIPE, quote_masking.hidden(query))[-1].strip()) == "stats"
        grouped = f"{query}{'' if ends_with_stats else ' | stats count()'} by {unused[grouping]}"
        is_grouped_already = re.search(r"(?i) by |\| top ", quote_masking.hidden(query))
        with suppress(QueryError):
            if not is_grouped_already and outline(grouped, has_topics=has_topics).table:
                query = grouped
                del unused[grouping]

    explanations = [*table.explanations, *(f"The table leaves out {name}={value}." for name, value in unused.items())]
    parameters = {name: value for name, value in table.parameters.items() if name not in columns}
    return CorrectedQuery(
        query,
        parameters,
        explanations,
        is_table=True,
        ambiguities=[RewriteAmbiguity()] if unused else table.ambiguities,
    )


def _to_suggestion(query: str, draft: Draft, *, has_topics: bool, reads_stages: bool) -> CorrectedQuery | None:
    """Turn a rewritten query into a suggestion. Return None if it is invalid, or if nothing was corrected.

    `draft` has an explanation for each correction so far, and may get another here. `reads_stages` says whether the
    request's route accepts stages such as `| stats` too. If it does not, the user is told that it is a table query.
    """
    if re.search(_PIPE, query) and not _has_valid_stages(query, has_topics=has_topics):  # A stage was not understood.
        return None
    query = quote_masking.revealed(query)
    try:
        outlined = outline(query, has_topics=has_topics)
    except QueryError:
        return None

    # Decide whether the result is a table. On a route without stages, it is one only if it is computed from all rows,
    # as by `stats`.
    is_table = outlined.table is not None if reads_stages else outlined.is_computed
    if not draft.explanations:  # The query is in our own language.
        # Nothing was corrected, so the suggestion cannot have changed the meaning.
        draft.ambiguities.clear()

    # Tell the user if this route cannot run the query as it is.
    if is_table and not reads_stages:
        draft.explanations.append(rewrite_rules.NEEDS_TABLE)
    if not draft.explanations:
        return None

    # If each correction has only put words into quotes, the suggestion finds a subset of the original's matches.
    only_narrows = draft.quoted_phrases == len(draft.explanations) and " or " not in query  # `or` may have meant OR.
    return CorrectedQuery(query, draft.parameters, draft.explanations, is_table, draft.ambiguities, only_narrows)


def _correct_pipeline(query: str, draft: Draft, *, has_topics: bool) -> str:
    """Split a query at its pipes, correct the leading condition and each stage, and join them again.

    Stages in another tool's syntax are translated only if the query is not valid as it is. Bare conditions right after
    the first one are merged into it.
    """
    first_condition, *raw_stages = (part.strip() for part in re.split(_PIPE, query))
    is_invalid = bool(raw_stages) and not _has_valid_stages(query, has_topics=has_topics)

    # Translate the stages of other tools. One of them may become several of ours, or none.
    if is_invalid:
        respelled = (
            part if _keyword(part) == "where" else _apply_rules(part, rewrite_rules.STAGES, draft)
            for part in raw_stages
        )
        raw_stages = [stage for part in respelled for stage in part.split(" | ") if stage]
    draft.defined_names |= frozenset(re.findall(_DEFINED_NAME, " ".join(raw_stages)))

    # Correct each part. `filters` will form the leading search, and `later_stages` follow it.
    filters = [_correct_condition(first_condition, draft)]
    later_stages: list[str] = []
    for stage in raw_stages:
        keyword = _keyword(stage)
        if not keyword and not later_stages and re.match(r'[-("]|NOT |[\w.@-]+ ?[=~<>!]', stage):
            # A bare condition before any real stage joins the search, without its outer parentheses.
            filters.append(_correct_condition(re.sub(r"\A\(([^()]*)\)\Z", r"\1", stage), draft))
        elif keyword in ("", "where"):
            # A later condition is left alone if it is valid and tests only columns that a stage has computed.
            needs_correction = draft.reads_messages or is_invalid or draft.renamed
            condition = re.sub(r"\A\w+ ?", "", stage) if keyword else stage
            later_stages.append(
                f"{keyword} {_correct_condition(condition, draft)}".strip() if needs_correction else stage
            )
        elif keyword in ("extract", "regexp"):
            later_stages.append(stage)
        else:
            later_stages.append(_correct_stage(stage, draft))
            # After these stages, names refer to columns instead of the fields of messages.
            if keyword in ("stats", "top", "fields"):
                draft.reads_messages = False

    # Join the filters into one search, with parentheses around any OR.
    filters = [condition for condition in filters if condition]
    if len(filters) > 1:
        filters = [f"({condition})" if " OR " in condition else condition for condition in filters]
    search = " ".join(filters)

    # Check the result for ambiguities. The selection is the search together with the `where` stages that follow it.
    where_conditions = [
        stage[len("where ") :] for stage in itertools.takewhile(lambda stage: _keyword(stage) == "where", later_stages)
    ]
    selection = " ".join(f"({clause})" for clause in (search, *where_conditions) if clause)
    ambiguities.check_missing_values(selection, draft, has_topics=has_topics)
    ambiguities.check_missing_groups(selection, later_stages, draft)
    return " | ".join([search, *later_stages]).strip()


def _has_valid_stages(query: str, *, has_topics: bool) -> bool:
    """True if a query is valid, and each of its `|` begins a stage instead of being a word. Quoted text is masked."""
    pipeline = read_pipeline(quote_masking.revealed(query), has_topics=has_topics)
    filters = (quote_masking.hidden(part.text) for part in pipeline.parts if part.is_filter)
    return not pipeline.mistake and not any(re.search(_PIPE, condition) for condition in filters)


def _keyword(stage: str) -> str:
    """Return the canonical keyword with which a stage begins, or "" for a bare condition or an unknown stage."""
    # A whole first word is a keyword only if no operator follows, so `limit=5` is a condition.
    word = re.match(r'\w+(?![^\s("])(?! ?[=~<>!])', stage)
    for keyword, stage_class in stages.by_keyword().items():
        if word and word[0].lower() in (keyword, *stage_class.aliases):
            return keyword
    return ""


def _correct_condition(text: str, draft: Draft) -> str:
    """Rewrite a condition until it is stable, at most MAX_PASSES times, and note the ambiguities of the result."""
    for _ in range(MAX_PASSES):
        before = _without_spaced_operators(text)
        text = _apply_rules(before, rewrite_rules.CONDITIONS, draft)
        if text == before:
            break
        # A rule may have removed a term, such as a time range, and left its AND dangling.
        text = re.sub(r"(?i)\A(?:and )+|(?: and)+\Z| and(?= and )", "", text)
    ambiguities.check_condition(text, draft)
    return text


def _correct_stage(text: str, draft: Draft) -> str:
    """Correct the field names in a stage such as `stats`, and the conditions inside its `if (…)` clauses.

    In `stats count() if (staus>499) by pth`, the text `staus>499` is corrected as a condition, and the rest as names of
    columns. Conditions are left alone after a stage such as `stats`, where they no longer test stored messages.
    """
    pieces = re.split(_CONDITION_OF_FUNCTION, text)  # The conditions are at the odd indices.
    pieces[::2] = [_apply_rules(piece, rewrite_rules.COLUMNS, draft) for piece in pieces[::2]]
    if draft.reads_messages:
        start = draft.parameters.get("from")
        pieces[1::2] = [_correct_condition(piece, draft) for piece in pieces[1::2]]
        # A term such as `_time:15m` has just become the start of the whole request, but was meant for one function
        # only.
        if draft.parameters.get("from") != start:
            draft.flag_ambiguous()
    return "".join(pieces)


def _correct_columns(names: str, draft: Draft) -> str:
    """Correct the comma-separated field names in a request parameter such as `by`.

    In a parameter, `level` means only the stored field. It becomes `@level` if some messages state their level in
    another way.
    """
    meant = []
    for typed in names.split(","):
        name = _apply_rules(typed, rewrite_rules.COLUMNS, draft) if re.fullmatch(r"[\w.@()]+", typed) else typed

        # This search finds a message that has a level, but no stored field called "level".
        if name == "level" and name not in draft.defined_names and draft.finds('level=* -"level"=*'):
            draft.explanations.append("@level finds more, because messages state their level in several ways.")
            name = "@level"
        if name != typed and name in ("msg", "@time"):  # A count cannot be grouped by these, so undo the correction.
            draft.explanations.pop()
            name = typed
        meant.append(name)
    return ",".join(meant)


def _apply_rules(text: str, rules: Sequence[Rewrite], draft: Draft) -> str:
    """Apply each rule to the text in turn, recording explanations in the draft, and return the new text."""
    for rule in rules:
        if rule.depends_on_log and isinstance(draft.log, NoLog):
            continue
        result = _compiled(rule.pattern).sub(functools.partial(_replacement, rule, draft), text)
        if result != text:
            # Hide any quoted text that the rule has added from the later rules, and collapse repeated spaces.
            text = re.sub(" +", " ", quote_masking.hidden(result)).strip()
    return text


def _replacement(rule: Rewrite, draft: Draft, match: re.Match[str]) -> str:
    """Return the replacement for one match of a rewrite rule, or the matched text if the rule declines.

    A change adds the rule's explanation to the draft, and may flag the draft as ambiguous.
    """
    typed = match[0]

    # Such a rule declines if the term is meaningful as typed: a stage defines its name, or it has matches.
    if rule.unless_found:
        name = re.split("[!=]", typed)[0]
        if (draft.reads_messages and name in draft.defined_names) or draft.finds(typed.replace("!=", "=")):
            return typed

    meant = match.expand(rule.replacement) if isinstance(rule.replacement, str) else rule.replacement(match, draft)
    if meant is None or meant == typed:
        return typed

    if rule.ambiguous_if and re.search(rule.ambiguous_if, quote_masking.revealed(typed)):
        draft.flag_ambiguous()
    # Explain the change, unless it only repeats a renaming that an earlier stage has explained.
    if draft.reads_messages or typed not in draft.renamed:
        draft.explanations.append(quote_masking.revealed(rule.explanation.format(typed=typed, meant=meant)))
    return meant
