"""Suggests a corrected query in answers and syntax errors, and decides whether a client may run it unasked.

`rewriting` makes the corrections, `format_stage_suggestions` adds a `format` stage, `other_spellings` the escaped
forms of words, and `pasted_text` removes what was copied along with a value. Checking a correction takes extra
searches, so that happens only if something is already suspicious: the syntax, a finding, or a group without a value.

So an ordinary answer does not correct a query whose only mistake is a mistyped service, as in `@service=biling`. The
web UI and alert rules do get that correction, because they always ask for one.
"""

import functools
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

import falcon

from common.errors import QueryError, RequestError
from common.query.editor.editor_outline import outline
from common.query.syntax.conditions import QUERY_CHARACTERS
from facade.api import json_body, query_string
from facade.query import search_params
from facade.query.advisor import format_stage_suggestions, other_spellings, pasted_text, query_text_checks, rewriting
from facade.query.advisor.field_and_value_lookups import StoredLog, range_of
from facade.query.advisor.findings import (
    Ambiguity,
    Correction,
    Findings,
    ForeignSpelling,
    MissingField,
    OmittedServerErrors,
    OmittedSource,
    Pitfall,
    QueryFinding,
    members_of,
)
from facade.query.advisor.rewriting import CorrectedQuery, ambiguities, quote_masking, rewrite_rules, translate_terms
from facade.query.advisor.rewriting.draft_query import Draft
from facade.query.handler_dependencies import QueryServices
from facade.query.schema import Advised

Handler = Callable[[QueryServices, falcon.Request, falcon.Response], None]

_PLAIN_SOURCE = re.compile(r"(?<![\w@.])(?:service|host)\b")
_NEGATION_OR_CHOICE = re.compile(r"(?<![^\s(])(?:-[^\s>-]|NOT\b|OR\b)|![=~]")
_corrected_spelling = functools.lru_cache(maxsize=256)(rewriting.corrected)


def get(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Handle `GET /v1/suggestion`: respond with a correction for the text in `q`, which need not be a valid query."""
    query_string.refuse_unknown(request.params, ("q", "from", "to", query_string.TOPIC))

    # This call only validates the parameters.
    search_params.options(request.params)
    text = query_string.single({"q": request.params.get("q", "")})["q"]
    if len(text) > QUERY_CHARACTERS:
        raise RequestError(f"a query has at most {QUERY_CHARACTERS} characters, and this one has {len(text)}")
    must_end = request.context.must_end

    # The query is not run, so it is unknown whether it has matches. An invalid one certainly has none.
    has_matches = None
    try:
        reads_stages = bool(outline(text, has_topics=services.has_topics).stages)
    except QueryError:
        reads_stages = True
        has_matches = False

    # Try to rewrite the query. A valid one may instead need a `format` stage or other spellings.
    correction = _correction(services, request.params, must_end, has_matches=has_matches, reads_stages=reads_stages)
    if not correction and has_matches is None:
        correction = format_stage_suggestions.correction(
            services, request.params, must_end, has_matches=None, lacks_field=False, reads_stages=reads_stages
        ) or other_spellings.correction(services, request.params, must_end, has_matches=None, reads_stages=reads_stages)
    json_body.answer(response, Advised(**members_of([correction] if correction else [])))


def for_answer(
    services: QueryServices,
    parameters: query_string.Parameters,
    findings: Findings,
    must_end: Callable[[], bool],
    *,
    has_matches: bool | None,
    reads_stages: bool = False,
    lacks_values: bool = False,
) -> Findings:
    """Look for a correction of a valid query that has been answered, and return the findings to report.

    A correction usually replaces the given `findings`. Without one, they are returned, possibly with a hint added.

    `has_matches` is None if the answer has no match but covers only a part of the time range. `reads_stages` says that
    the route accepts table queries. `lacks_values` says that some matches lack a field by
    which they are grouped.
    """
    # First check the syntax, which needs no search. If that is fine, see whether a `format` stage would help.
    *other_queries, text = query_string.as_list(parameters.get("q", ""))
    syntax_correction = _corrected_spelling(text, has_topics=services.has_topics, reads_stages=reads_stages)
    if not syntax_correction:
        lacks_field = any(isinstance(finding, MissingField) for finding in findings)
        correction = format_stage_suggestions.correction(
            services, parameters, must_end, has_matches=has_matches, lacks_field=lacks_field, reads_stages=reads_stages
        )
        if correction:
            return [correction]
    # Any finding makes the query suspicious, with one exception: most searches for errors omit 5xx lines. That finding
    # counts only if the query uses a plain `service` or `host`, because it may hide a finding about those.
    is_suspicious = bool(_PLAIN_SOURCE.search(text) if findings == [OmittedServerErrors()] else findings)

    # An empty answer may come from `@service=nextcloud`, when that program's lines carry other service names.
    misses_program = has_matches is False and _misses_program(services, parameters, text, must_end)

    # Only a suspicion justifies the searches of a full correction.
    is_suspicious = is_suspicious or misses_program or pasted_text.may_apply(text, has_matches=bool(has_matches))
    if syntax_correction or is_suspicious or lacks_values or query_text_checks.excludes_source(text):
        correction = _correction(services, parameters, must_end, has_matches=has_matches, reads_stages=reads_stages)

        # A correction that only groups by `@service` instead of `service` does not answer the other findings.
        if correction and lacks_values and _only_regroups(text, correction.meant):
            return [*filter(_is_unrelated_to_grouping, findings), correction]
        if correction:
            return [correction]

    # There is no correction. Look for unknown names, for mistakes in the other queries, and for other spellings.
    if syntax_correction and not findings and (has_matches is False or _NEGATION_OR_CHOICE.search(text)):
        findings = _for_unknown_names(services, parameters, text, must_end)
    findings = findings or for_spelling(services, other_queries)
    correction = other_spellings.correction(
        services, parameters, must_end, has_matches=has_matches, reads_stages=reads_stages
    )
    return [*findings, correction] if correction else findings


def for_spelling(services: QueryServices, texts: Sequence[str]) -> Findings:
    """Suggest a rewrite for the first query that uses another tool's syntax. This sends no request to the nodes."""
    for text in texts:
        if meant := _corrected_spelling(text, has_topics=services.has_topics):
            return [ForeignSpelling(meant)]
    return []


def for_rule(
    services: QueryServices, text: str, must_end: Callable[[], bool], *, by: Sequence[str] = (), is_table: bool = False
) -> CorrectedQuery | None:
    """Return a correction of an alert rule's query and its `by` fields, ready to be stored, or None.

    The query need not be valid.
    """
    correct = functools.partial(rewriting.corrected, text, has_topics=services.has_topics, reads_stages=is_table)
    log = StoredLog(services, search_params.Query(), must_end)
    suggestion = correct(log, columns={"by": ",".join(by)} if by and not is_table else None)

    # With the log, `order:17` is left alone if no message has a field `order`. But a rule may wait for such a field, so
    # correct the syntax without the log, unless the text finds messages as it is.
    if not suggestion and (syntax_correction := correct()) and not log.finds(text):
        suggestion = syntax_correction
    return suggestion


@contextmanager
def correcting(
    services: QueryServices,
    parameters: query_string.Parameters,
    must_end: Callable[[], bool],
    *,
    reads_stages: bool = False,
) -> Iterator[None]:
    """Catch a QueryError from the `with` block, and raise it again with a suggested correction if there is one."""
    try:
        yield
    except QueryError as error:
        correction = _correction(services, parameters, must_end, has_matches=False, reads_stages=reads_stages)
        if not correction:
            raise
        raise QueryError(f"{error}. {correction.text()}", error.position, members_of([correction])) from error


def corrects_errors(handler: Handler) -> Handler:
    """Decorate a handler so that its query syntax errors come with a suggested correction of `q`."""

    @functools.wraps(handler)
    def handle(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
        try:
            handler(services, request, response)
        except QueryError:
            is_count = request.uri_template == "/v1/counts"  # Only there does `by` name a field.
            parameters = {name: value for name, value in request.params.items() if is_count or name != "by"}
            # `correcting` catches the error that is raised again here, and adds the suggestion to it.
            with correcting(services, parameters, request.context.must_end):
                raise

    return handle


def _correction(
    services: QueryServices,
    parameters: query_string.Parameters,
    must_end: Callable[[], bool],
    *,
    has_matches: bool | None,
    reads_stages: bool,
) -> Correction | None:
    """Correct the last `q` of a request with the help of searches in the log. Return None if there is no correction.

    Text that seems to be pasted from a log line is put in quotes instead of being rewritten. The result may be run
    without asking only if no ambiguity remains, and the original query finds nothing or is safe to replace.
    """
    *other_queries, text = query_string.as_list(parameters.get("q", ""))
    has_topics = services.has_topics
    new_log = functools.partial(StoredLog, services, range_of(parameters), must_end)
    correct = functools.partial(
        rewriting.corrected,
        log=new_log(),
        has_topics=has_topics,
        reads_stages=reads_stages,
        columns=_columns(parameters),
        other_queries=other_queries,
    )
    suggestion = correct(text)
    log = new_log()  # The following checks get a new deadline.
    search = _search_of(text, has_topics=has_topics) if reads_stages else text
    phrase = quote_masking.phrase(text.strip())

    # The user may have pasted a piece of a log line, such as `exit code -9`, in which `-9` is read as a negation. That
    # is assumed if the text has such syntax and finds nothing, while the same text in quotes has a match.
    may_miss_itself = not has_matches and re.search(r'[=<>~()"|]|(?<!\S)-|NOT|AND|OR', text)
    may_quote = not _is_phrase(text) and not pasted_text.is_one_value(text)  # `"(4711"` would also find `(47110)`.
    needs_quotes = may_miss_itself and may_quote and log.finds(phrase) and not log.finds(search)
    if not needs_quotes and suggestion and "|" not in text and may_quote and text.strip():
        # The correction of a pasted piece may find nothing, as `port 80 NOT free` does.
        needs_quotes = log.finds(suggestion.query) is False and log.finds(phrase)
    if needs_quotes:
        quoted = correct(phrase) or CorrectedQuery(phrase, {}, ())
        explanations = ["Messages have this in their text, so quote it.", *quoted.explanations]
        suggestion = quoted._replace(explanations=explanations, ambiguities=ambiguities.of_quoted_pair(text.strip()))
    else:
        # Text from elsewhere, such as `Order #4711.`, is neither a query nor a piece of a line.
        unwrapped = pasted_text.correction(
            services, parameters, new_log(), suggestion, has_matches=has_matches, reads_stages=reads_stages
        )
        if unwrapped:
            return unwrapped

    # Decide whether the client may run the suggestion unasked. One that stays ambiguous gets a warning instead.
    if not suggestion:
        return None

    if not ambiguities.are_resolved(suggestion.ambiguities, log):
        return Correction(suggestion._replace(explanations=[*suggestion.explanations, ambiguities.WARNING]))
    if has_matches is None:
        has_matches = log.has_match(search)
    may_run = has_matches is False or _is_safe_to_replace(
        log, search, _search_of(suggestion.query, has_topics=has_topics)
    )
    return Correction(suggestion, may_run)


def _misses_program(
    services: QueryServices, parameters: query_string.Parameters, text: str, must_end: Callable[[], bool]
) -> bool:
    """True if a query filters by a program's name as the service, but its lines have other service names."""
    term = re.search(rewrite_rules.SERVICE_TERM, quote_masking.hidden(text))
    return bool(
        term and translate_terms.log_of_program(term, Draft(StoredLog(services, range_of(parameters), must_end)))
    )


def _only_regroups(text: str, meant: CorrectedQuery) -> bool:
    """True if a suggestion changes only the groups, as from `service` to `@service`."""
    typed, suggested = (re.sub(r"[@\s]", "", each) for each in (text or "*", meant.query))
    return typed == suggested and "of" not in meant.parameters


def _is_unrelated_to_grouping(finding: QueryFinding) -> bool:
    """True for a finding that the grouping has not caused, such as skipped values."""
    if isinstance(finding, MissingField):
        return finding.name not in ("service", "host", "level")
    return not isinstance(finding, OmittedSource | OmittedServerErrors)


def _is_phrase(text: str) -> bool:
    return bool(re.fullmatch(r'\s*"[^"]*"\s*', quote_masking.hidden(text)))


def _is_safe_to_replace(log: StoredLog, typed: str, meant: str) -> bool:
    """True if a client may run the correction `meant` without asking, although the search `typed` has matches.

    It may not if `typed` occurs literally in the log, because the user has then probably pasted it from a line.
    """
    if typed in (meant, ""):
        return True
    if log.finds(quote_masking.phrase(typed.strip())) is not False:
        return False
    # With a negation or OR, even a mistaken query has matches, so they show nothing. For any other search, the
    # correction must find all that the typed one does.
    return bool(_NEGATION_OR_CHOICE.search(quote_masking.hidden(typed))) or log.finds(f"({typed}) -({meant})") is False


def _search_of(text: str, *, has_topics: bool) -> str:
    """The part of a pipeline that selects messages; the whole text if it is invalid."""
    with suppress(QueryError):
        return outline(text, has_topics=has_topics).search
    return text


def _columns(parameters: query_string.Parameters) -> Mapping[str, str]:
    """Return the parameters `by`, `group` and `of`, whose field names may need a correction.

    `by=a,b` is left out. It means the first of these fields that a message has, so a missing one is not a mistake.
    """
    columns = {name: str(parameters[name]) for name in ("by", "group", "of") if parameters.get(name)}
    if "," in columns.get("by", ""):
        del columns["by"]
    return columns


def _for_unknown_names(
    services: QueryServices, parameters: query_string.Parameters, text: str, must_end: Callable[[], bool]
) -> Findings:
    """Warn about the first `name:value` in a query whose name is not a field, so that it is searched for as text."""
    log = StoredLog(services, range_of(parameters), must_end)
    for name in re.findall(
        r"(?<![^\s(-])(?!(?:localhost|\w+\.\S+):\d)@?([^\W\d][\w.-]*+):(?!//)\S", quote_masking.hidden(text)
    ):
        if log.has_field_in_range(name) is False:
            return [Ambiguity(Pitfall.COLON_AS_TEXT, name)]
    return []
