"""Adds the corrected query to answers and to syntax errors, and decides whether a client should run it.

`common.query.guesses` makes the corrections. The nodes are asked only if something is suspicious already: the spelling,
a hint, or a group without a value. So a query that is right costs no further request. `late_formats`
suggests the stage `format`.
"""

import functools
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import falcon

from common.errors import QueryError, RequestError
from common.query import guesses
from common.query.guesses import CorrectedQuery, quotes
from common.query.outline import outline
from common.query.syntax.conditions import QUERY_CHARACTERS
from facade.api import json_body, query
from facade.api.read import late_formats
from facade.api.read.lookups import StoredLog, range_of
from facade.api.read.omissions import SERVER_ERRORS_HINT
from facade.api.schema import Advised
from facade.api.services import Services

Advice = dict[str, Any]  # the members of `Advised` that a response has
Handler = Callable[[Services, falcon.Request, falcon.Response], None]

NO_SUCH_FIELD = "No message has a field"  # begins a hint

_PLAIN_SOURCE = re.compile(r"(?<![\w@.])(?:service|host)\b")
_EXCLUDED_SOURCE = re.compile(r"(?:-|NOT )\(?(?:service|host) ?[=~]|(?<![\w@.])(?:service|host) ?![=~]")
_NEGATION_OR_CHOICE = re.compile(r"(?<![^\s(])(?:-[^\s>-]|NOT\b|OR\b)|![=~]")
_spelling = functools.lru_cache(maxsize=256)(guesses.corrected)


def get(services: Services, request: falcon.Request, response: falcon.Response) -> None:
    """`GET /v1/suggestion`: the correction of any text that a person has typed."""
    query.refuse_unknown(request.params, ("q", "from", "to", query.TOPIC))
    query.options(request.params)
    text = query.single({"q": request.params.get("q", "")})["q"]
    if len(text) > QUERY_CHARACTERS:
        raise RequestError(f"a query has at most {QUERY_CHARACTERS} characters, and this one has {len(text)}")
    must_end = request.context.must_end
    has_matches = None
    try:
        reads_stages = bool(outline(text, has_topics=services.has_topics).stages)
    except QueryError:
        reads_stages = True
        has_matches = False
    advice = _advice(services, request.params, must_end, has_matches=has_matches, reads_stages=reads_stages)
    if not advice and has_matches is None:
        advice = late_formats.advice(
            services, request.params, must_end, has_matches=None, lacks_field=False, reads_stages=reads_stages
        )
    json_body.answer(response, Advised(**advice))


def for_answer(
    services: Services,
    parameters: query.Parameters,
    hint: str,
    must_end: Callable[[], bool],
    *,
    has_matches: bool | None,
    reads_stages: bool = False,
    lacks_values: bool = False,
) -> Advice:
    """The suggestion for a valid request with its own hint, or else only the given `hint`.

    `has_matches` is None if the answer covers only a part of the range, and has no match. `lacks_values` says that some
    matches lack a field that they are grouped by. `reads_stages` is as in `guesses.corrected`.
    """
    *others, text = query.as_list(parameters.get("q", ""))
    spelling = _spelling(text, has_topics=services.has_topics, reads_stages=reads_stages)
    lacks_field = hint.startswith(NO_SUCH_FIELD)
    if not spelling and (
        advice := late_formats.advice(
            services, parameters, must_end, has_matches=has_matches, lacks_field=lacks_field, reads_stages=reads_stages
        )
    ):
        return advice
    # Most searches for errors have the hint about 5xx. It shows no mistake, but may hide the hint about a source.
    is_suspicious = _PLAIN_SOURCE.search(text) if hint == SERVER_ERRORS_HINT else hint
    if spelling or is_suspicious or lacks_values or _EXCLUDED_SOURCE.search(text):
        advice = _advice(services, parameters, must_end, has_matches=has_matches, reads_stages=reads_stages)
        if advice:
            if lacks_values and _still_applies(hint, text, advice):
                advice["hint"] = f"{hint} {advice['hint']}"
            return advice
    if spelling and not hint and (has_matches is False or _NEGATION_OR_CHOICE.search(text)):
        hint = _for_unknown_names(services, parameters, text, must_end)
    hint = hint or for_spelling(services, others)
    if SERVER_ERRORS_HINT in hint:
        return {"hint": hint, "server_errors_hint": SERVER_ERRORS_HINT}
    return {"hint": hint} if hint else {}


def for_spelling(services: Services, texts: Sequence[str]) -> str:
    """The hint for the first of some searches that is spelled as in another tool; else "". It costs no request."""
    suggestions = (_spelling(text, has_topics=services.has_topics) for text in texts)
    return next((suggestion.hint for suggestion in suggestions if suggestion), "")


def for_rule(
    services: Services, text: str, must_end: Callable[[], bool], *, by: Sequence[str] = (), is_table: bool = False
) -> CorrectedQuery | None:
    """The correction of a rule's query and its `by`, in the form to store. The query need not be valid."""
    correct = functools.partial(guesses.corrected, text, has_topics=services.has_topics, reads_stages=is_table)
    log = StoredLog(services, query.Query(), must_end)
    suggestion = correct(log, columns={"by": ",".join(by)} if by and not is_table else None)
    if not suggestion and (spelling := correct()) and not log.finds(text):
        suggestion = spelling  # A rule may wait for a field that no message has yet.
    if suggestion and suggestion.is_table:
        return suggestion._replace(query=outline(suggestion.query, has_topics=services.has_topics).stored)
    return suggestion


@contextmanager
def correcting(
    services: Services, parameters: query.Parameters, must_end: Callable[[], bool], *, reads_stages: bool = False
) -> Iterator[None]:
    """Add the suggestion to a QueryError that is raised inside."""
    try:
        yield
    except QueryError as error:
        advice = _advice(services, parameters, must_end, has_matches=False, reads_stages=reads_stages)
        if not advice:
            raise
        raise QueryError(f"{error}. {advice['hint']}", error.position, advice) from error


def parameters_of(request: falcon.Request) -> query.Parameters:
    """The parameters that a suggestion may use. Only in a count does `by` name a field."""
    is_count = request.uri_template == "/v1/counts"
    return {name: value for name, value in request.params.items() if is_count or name != "by"}


def corrects_errors(handler: Handler) -> Handler:
    """Decorate a handler whose parameter `q` is a search with `correcting`."""

    @functools.wraps(handler)
    def handle(services: Services, request: falcon.Request, response: falcon.Response) -> None:
        with correcting(services, parameters_of(request), request.context.must_end):
            handler(services, request, response)

    return handle


def _advice(
    services: Services,
    parameters: query.Parameters,
    must_end: Callable[[], bool],
    *,
    has_matches: bool | None,
    reads_stages: bool,
) -> Advice:
    *others, text = query.as_list(parameters.get("q", ""))
    has_topics = services.has_topics
    new_log = functools.partial(StoredLog, services, range_of(parameters), must_end)
    correct = functools.partial(
        guesses.corrected,
        log=new_log(),
        has_topics=has_topics,
        reads_stages=reads_stages,
        columns=_columns(parameters),
        other_queries=others,
    )
    suggestion = correct(text)
    log = new_log()  # The decision gets its own time.
    search = _search_of(text, has_topics=has_topics) if reads_stages else text
    phrase = quotes.phrase(text.strip())

    # A pasted piece of a line may be invalid, or may miss its own line, as `exit code -9` does.
    may_miss_itself = not has_matches and re.search(r'[=<>~()"]|(?<!\S)-|NOT|AND|OR', text)
    needs_quotes = may_miss_itself and not _is_phrase(text) and log.finds(phrase) and not log.finds(search)
    if not needs_quotes and suggestion and "|" not in text and not _is_phrase(text) and text.strip():
        # The correction of a pasted piece may find nothing, as `port 80 NOT free` does.
        needs_quotes = log.finds(suggestion.query) is False and log.finds(phrase)
    if needs_quotes:
        quoted = correct(phrase) or CorrectedQuery(phrase, {}, ())
        suggestion = quoted._replace(sentences=["Messages have this in their text, so quote it.", *quoted.sentences])
    if not suggestion:
        return {}

    if has_matches is None:
        has_matches = log.has_match(search)
    should_run = has_matches is False or _is_safe(log, search, _search_of(suggestion.query, has_topics=has_topics))
    advice = {
        "hint": suggestion.hint,
        "suggestion": suggestion.query,
        "suggested_parameters": suggestion.parameters,
        "suggestion_is_table": suggestion.is_table,
        "run_suggestion": should_run,
    }
    return {name: value for name, value in advice.items() if value}


def _still_applies(hint: str, text: str, advice: Advice) -> bool:
    """True if a suggestion only groups by @service or @host, and the hint has another cause, such as skipped values."""
    has_other_cause = hint and SERVER_ERRORS_HINT not in hint and not re.search(r"\b(?:service|host|level)\b", hint)
    typed, meant = (re.sub(r"[@\s]", "", each) for each in (text or "*", advice["suggestion"]))
    return bool(has_other_cause) and typed == meant and "of" not in advice.get("suggested_parameters", ())


def _is_phrase(text: str) -> bool:
    return bool(re.fullmatch(r'\s*"[^"]*"\s*', quotes.hidden(text)))


def _is_safe(log: StoredLog, typed: str, meant: str) -> bool:
    """True if a search may be replaced although it finds something, because it is no pasted piece of a line."""
    if typed in (meant, ""):
        return True
    if log.finds(quotes.phrase(typed.strip())) is not False:
        return False
    # With a negation or OR, a mistake does not make the result empty. Any other search must keep all its matches.
    return bool(_NEGATION_OR_CHOICE.search(quotes.hidden(typed))) or log.finds(f"({typed}) -({meant})") is False


def _search_of(text: str, *, has_topics: bool) -> str:
    with suppress(QueryError):
        return outline(text, has_topics=has_topics).search
    return text


def _columns(parameters: query.Parameters) -> Mapping[str, str]:
    """The parameters of a count that name fields. A list in `by` has alternatives, which need not all exist."""
    columns = {name: str(parameters[name]) for name in ("by", "group", "of") if parameters.get(name)}
    if "," in columns.get("by", ""):
        del columns["by"]
    return columns


def _for_unknown_names(
    services: Services, parameters: query.Parameters, text: str, must_end: Callable[[], bool]
) -> str:
    """The hint for a `name:value` that has no correction, because there is no such field; else ""."""
    log = StoredLog(services, range_of(parameters), must_end)
    for name in re.findall(
        r"(?<![^\s(-])(?!(?:localhost|\w+\.\S+):\d)@?([^\W\d][\w.-]*+):(?!//)\S", quotes.hidden(text)
    ):
        if log.has_field_in_range(name) is False:
            return f"No message has a field {name}, and {name}:… is a text to search for. A field is tested with =."
    return ""
