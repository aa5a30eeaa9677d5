"""The HTTP handlers that permanently erase messages, by id or by query, and that list past erasures.

An erasure by query first counts the matches and checks that their topics allow erasure. Without `confirm` it only
returns a preview. Otherwise it searches the matches page by page, and has the nodes erase each page by its ids. Erased
messages no longer match, so repeating an interrupted request erases the rest. That search leaves out the parts of long
entries, which `whole_entries` joins and tests. So nodes only ever get the exact ids.

A query often names a person. So it travels only in the body, and no log line or record contains any part of it.
"""

import contextlib
import dataclasses
import functools
import hashlib
import re
from collections import Counter
from collections.abc import Callable, Generator, Iterable, Sequence

import falcon
import msgspec
import structlog
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from common import ids
from common.errors import (
    ChangedMatchesError,
    CostlyQueryError,
    MissingError,
    NotErasableError,
    OverloadError,
    QueryError,
    RequestError,
    ServiceError,
    TooLargeError,
    UnavailableError,
    without_pattern,
)
from common.formats.entry_parts import is_part
from common.protocol.log_message import UUID, Message
from common.protocol.requests_and_replies import PAGE_MESSAGES, Page
from common.query.conditions import bare_numbers
from common.query.grouping import group_by_dimensions
from common.query.grouping.time_buckets import ALL_MS
from common.query.protocol.search import Matcher
from common.query.protocol.summary_requests import Count, Counted
from common.telemetry.metrics import Timing
from common.topics import Topics, shown_name, stored_name
from facade import compression_and_charsets, problem_details
from facade.api import incomplete_answers, json_body, middleware, query_string, responses, topics
from facade.api.health_and_status import NO_STORE
from facade.client.client import Client
from facade.json_nesting import check_nesting
from facade.query import search_params
from facade.query.advisor import other_spellings, query_checks, query_text_checks
from facade.query.advisor.findings import UrlSpelling, hint_of
from facade.query.advisor.query_checks import SearchOutcome
from facade.query.client.parallel_scans import DividedScan
from facade.query.erasure import audit_records as erasure_records
from facade.query.erasure import preview_matched_fields, whole_entries
from facade.query.erasure.schema import (
    ErasureByIds,
    ErasureList,
    ErasureOutcome,
    ErasurePreview,
    ErasureRecord,
    ErasureRequest,
    FurtherMatches,
    TopicMatches,
)
from facade.query.handler_dependencies import QueryServices
from facade.query.messages_to_json import message_body

log = structlog.get_logger()

SAMPLE = 5  # A preview shows this many messages.
MOST_MESSAGES = 1_000_000  # One erasure has at most this many, because each node keeps every erased id, also in memory.
ATTEMPTS = 3  # Each step is tried this often, so that a busy moment does not end a long erasure.
BODY_BYTES = 65_536
# A confirmation has a version, the bounds of the preview's range, its number of matches, and a digest of the request.
_CONFIRMATION = re.compile(rf"c1\.(?P<after>{UUID}|)\.(?P<before>{UUID})\.(?P<messages>[0-9]{{1,9}})\.[0-9a-f]{{16}}")
_EXAMPLE = '{"query": "user=ada"}'
_IDS_EXAMPLE = '{"ids": ["01a21be3-a40a-7413-b950-8fccfa8ab842"]}'
_ASK_AGAIN = "ask for a new preview, and confirm that"
# These errors interrupt an erasure that has begun.
_FAILURES = (ServiceError, CostlyQueryError, NotErasableError, ChangedMatchesError)


@dataclasses.dataclass(frozen=True, slots=True)
class _Matches:
    """The messages that a request selects now.

    Attributes:
        query: the search, with a range that ends with the newest match.
        sample: the newest ones.
        by_topic: how many messages would be erased in each topic that has any, with all parts of long entries.
        short: the number of matches that are stored as one message.
        entries: the matches that are stored in parts.
        warning: says that some parts of long entries may stay, or is "".
    """

    query: search_params.Query
    sample: list[Message]
    by_topic: dict[str, int]
    short: int = 0
    entries: Sequence[whole_entries.MatchedEntry] = ()
    warning: str = ""

    @property
    def found(self) -> int:
        """The number of matches, in which a long entry counts once."""
        return self.short + len(self.entries)

    def __len__(self) -> int:
        return sum(self.by_topic.values())


def post(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Handle `POST /v1/erasures`: preview an erasure by query, or carry it out if the request confirms it.

    A client that asks for NDJSON gets a stream of progress records. Others get the final record.
    """
    response.set_headers(NO_STORE)
    try:
        body = _decode_request(request)
        services = services.within(_topics(services, request, body))
        query, max_erased, was_incomplete = _query_and_limit(body, services)
    except RequestError as error:  # `on_error` would log its text, which may quote the query
        members = {"position": error.position, **error.advice} if isinstance(error, QueryError) else {}
        middleware.set_error(request, response, error, **members)
        return

    # Count the matches, and find the topics that do not allow erasure. A preview ends here.
    client = services.client
    context = request.context
    matches = _find_matches(client, query, context.timing, context.must_end)
    refusals = _topic_refusals(client, tuple(matches.by_topic), context.timing)
    if body.confirm is False:
        findings = query_checks.for_search(services, query, SearchOutcome(bool(matches)), context.must_end)
        hint = hint_of([finding for finding in findings if not isinstance(finding, UrlSpelling)])  # It counts those.
        response.data = msgspec.json.encode(_preview(body, services, matches, refusals, request, hint=hint))
        return

    # The request is confirmed. Refuse it if it is not allowed, or would erase more than the preview showed.
    if refusal := _refusal_if_copied_host(services) or _refusal(body, matches, refusals):
        raise refusal
    # A confirmation covers only the range of its preview, so it could spare the matches of a host that has returned.
    if was_incomplete and not incomplete_answers.missing_nodes(request):
        raise ChangedMatchesError(f"hosts were missing at the time of the preview; {_ASK_AGAIN}")
    if len(matches) > max_erased:
        raise ChangedMatchesError(
            f"{len(matches):,} messages match now, but the preview had {max_erased:,}; {_ASK_AGAIN}"
        )
    if not services.streams.acquire():  # An erasure may take long, so it counts as a stream in either form.
        raise OverloadError(f"{services.streams.limit} streams are open, which is the limit")
    # The limits are checked again during the erasure, because late messages may still arrive in the range.
    if body.at_most is not UNSET:
        max_erased = min(max_erased, body.at_most)
    warning = _warning(services, matches.warning)
    progress = _erase(client, matches, max_erased, request, warning=warning)

    # The erasure runs as `progress` is consumed: by the stream, which then releases the slot, or right here.
    if (
        request.client_prefers((compression_and_charsets.JSON, compression_and_charsets.NDJSON))
        == compression_and_charsets.NDJSON
    ):
        response.stream = responses.Stream(_progress_lines(progress), services.streams.release)
        response.content_type = compression_and_charsets.NDJSON
        response.set_header("X-Accel-Buffering", "no")  # else nginx holds the lines back
        return
    try:
        _answer_when_done(request, response, progress)
    finally:
        services.streams.release()


def _answer_when_done(
    request: falcon.Request, response: falcon.Response, steps: Generator[ErasureRecord, None, None]
) -> None:
    """Run an erasure to its end, and answer with its final record, or with an error that says how far it got."""
    record = next(steps)  # An error before the first record is an ordinary one, because nothing was erased.
    try:
        for step in steps:
            record = step
    except _FAILURES as error:
        progress = {"id": record.id, "state": "interrupted", "erased": record.erased}
        status = problem_details.status_of(error)
        middleware.set_problem(
            request, response, status, _interruption_message(error), kind=problem_details.type_of(error), **progress
        )
    else:
        response.data = msgspec.json.encode(record)


def get(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Answer with a page of the records of erasures, the newest first."""
    query_string.refuse_unknown(request.params, ("after", "limit", "mode", "topic"))
    given = search_params.options(request.params)
    limit = search_params.limit(given)
    after = query_string.message_id(given["after"], "after") if given.get("after") else ""

    client = services.client
    timing = request.context.timing
    match request.params.get("mode", "query"):
        case "query":
            records = erasure_records.read_by_query(client, client.topics, timing)
            if after:
                records = [record for record in records if record.id < after]
        case "id":
            # One record more than the limit shows whether there is a next page.
            records = erasure_records.read_by_id(client, after, limit + 1, timing)
        case _:
            raise RequestError("mode must be query or id")

    next_cursor = records[limit - 1].id if len(records) > limit else None
    response.data = msgspec.json.encode(ErasureList(records[:limit], next_cursor))
    response.set_headers(NO_STORE)


def erase_message(services: QueryServices, request: falcon.Request, response: falcon.Response, message_id: str) -> None:
    """Erase one message; 404 if there never was one."""
    message_id = query_string.message_id(message_id, "the id")
    if refusal := _refusal_if_copied_host(services):
        raise refusal
    other_parts, about_parts = whole_entries.other_parts(services.client, [message_id], request.context.timing)
    _erase_ids(services.client, other_parts)
    erased = services.client.erase(message_id, request.context.timing)
    response.set_header("X-Logging-Node", erased.node)
    if not erased.known:
        unfinished = _why_unfinished(request)
        raise MissingError(f"there is no message {message_id}" + (f"; {unfinished}" if unfinished else ""))
    _record_ids(services.client, request, [message_id, *other_parts], erased.node)
    if (warning := _warning(services, about_parts)) is not UNSET:
        response.set_header("X-Warning", warning)
    response.status = falcon.HTTP_204


def erase_by_ids(services: QueryServices, request: falcon.Request, response: falcon.Response) -> None:
    """Erase a list of messages, and name the ids that are unknown."""
    if request.params.keys() - {"topic"}:
        raise RequestError(f"an erasure takes its ids in the body, such as {_IDS_EXAMPLE}")
    body = json_body.decode(request, ErasureByIds, _IDS_EXAMPLE)
    message_ids = tuple(dict.fromkeys(query_string.message_id(text, "each item in ids") for text in body.ids))
    if refusal := _refusal_if_copied_host(services):
        raise refusal

    # Erase the messages, and write an audit record of those that existed.
    unknown = set[str]()
    about_parts = ""
    if message_ids:  # Do not send an empty list. To a node, that only asks whether the topics allow erasure.
        client = services.client
        other_parts, about_parts = whole_entries.other_parts(client, message_ids, request.context.timing)
        _erase_ids(client, other_parts)
        erased = client.erase_all(message_ids, request.context.timing)
        unknown.update(erased.unknown or ())
        known_ids = [message_id for message_id in message_ids if message_id not in unknown]
        _record_ids(client, request, [*known_ids, *other_parts], erased.node)

    # A known message stays erased when a missing host returns, but an unknown one may arrive from there.
    unfinished = _why_unfinished(request) if unknown else ""
    outcome = ErasureOutcome(
        erased=len(message_ids) - len(unknown),
        unknown=sorted(unknown),
        warning=_warning(services, about_parts, unfinished),
        state="unfinished" if unfinished else UNSET,
    )
    json_body.answer(response, outcome)


def _refusal_if_copied_host(services: QueryServices) -> NotErasableError | None:
    """Return an error if this host has peers and its data folder may be a copy of another's; otherwise None.

    Such a host does not write to the archive, but its peers would remove the erased messages from it.
    """
    if not (services.doubt and services.has_peers()):
        return None
    return NotErasableError(
        "nothing was erased, because the data folder of this host may be a trial copy, and the erasure would reach all "
        "other hosts. Erase at another host; or, if no original is in use, start this one once with "
        "`threefold serve --take-over`"
    )


def _warning(services: QueryServices, *other_warnings: str) -> str | UnsetType:
    """Say what may remain after an erasure: join any warning about the archive with the others that are not empty."""
    about_archive = f"erased messages may stay in the archive: {services.doubt}" if services.doubt else ""
    return "; ".join(filter(None, (about_archive, *other_warnings))) or UNSET


def _why_unfinished(request: falcon.Request) -> str:
    """Say that missing hosts may have further messages to erase, or return "" if the log is complete."""
    missing_nodes = incomplete_answers.missing_nodes(request)
    return erasure_records.why_unfinished(missing_nodes) if missing_nodes else ""


def _record_ids(client: Client, request: falcon.Request, message_ids: Sequence[str], node: str) -> None:
    """Log each erased id, and store an audit record if the request was authenticated.

    The log lines allow the erasure to be repeated after a restore from a backup.
    """
    token = request.context.client
    for message_id in message_ids:
        log.info("erased", id=message_id, node=node, client=token or request.remote_addr)
    if token and message_ids:
        try:
            erasure_records.record_by_ids(client, token, message_ids)
        except ServiceError as error:  # the messages are erased, and the lines above say by whom
            log.warning("an erasure was not recorded", id=message_ids[0], messages=len(message_ids), reason=error)


# The request


def _decode_request(request: falcon.Request) -> ErasureRequest:
    """Decode the JSON body of an erasure by query, whatever its Content-Type is.

    Unknown properties and URL parameters are rejected, because they may have been meant to narrow the erasure. Only
    `?topic=` is allowed: `facade.api.application` has already restricted the handler's `services` to those topics.
    """
    if request.params.keys() - {"topic"}:
        raise RequestError(f"an erasure takes its parameters in the body, such as {_EXAMPLE}")
    data = request.bounded_stream.read(BODY_BYTES + 1)
    if len(data) > BODY_BYTES:
        raise TooLargeError(f"the body has over {BODY_BYTES} bytes, which is the limit")
    try:
        return msgspec.json.decode(check_nesting(data), type=ErasureRequest)
    except ValueError as error:
        raise RequestError(f"the body must be like {_EXAMPLE}: {without_pattern(error)[:200]}") from error


def _topics(services: QueryServices, request: falcon.Request, body: ErasureRequest) -> Topics:
    if body.topic is UNSET:
        return None
    return topics.named_in_body(services, request, query_string.topic_names({"topic": body.topic}))


def _matches_empty_message(query: search_params.Query, stored_topics: Iterable[str]) -> bool:
    """True if a search matches an empty message in any of these topics.

    Such a search, like `-user=ada`, requires nothing of a message, so it may erase nearly the whole log.
    """
    return any(Matcher(query.search).matches(Message("", "", topic=topic)) for topic in stored_topics)


def _query_and_limit(body: ErasureRequest, services: QueryServices) -> tuple[search_params.Query, int, bool]:
    """Validate an erasure request, and return its query and the maximum number of messages that it may erase.

    If the body has the confirmation from a preview, both are limited to what that preview covered. The third value is
    True if the log may have been incomplete at that preview.
    """
    client = services.client
    query = _parse_query(body, services)
    query_text_checks.refuse_mistakes(query.search, body.query or body.q or "", has_topics=services.has_topics)

    # `confirm` is false for a preview, true to erase whatever matches, or the confirmation that a preview has given.
    if isinstance(body.confirm, bool):
        if body.confirm and _matches_empty_message(query, client.topics or services.topics):
            raise RequestError(
                "the query requires nothing of a message, so it may match nearly all of them; "
                "to erase those, set confirm to the confirmation of its preview instead of true"
            )
        return query, MOST_MESSAGES, False

    preview = _CONFIRMATION.fullmatch(body.confirm)
    if not preview:
        raise RequestError("confirm must be true, or the confirmation of a preview")
    # Use the range of the preview, so that newer messages are spared, and a relative time such as 1h does not move.
    query = dataclasses.replace(query, after=preview["after"], before=preview["before"])
    previewed_count = int(preview["messages"])

    # A confirmation is derived from the request, its range and its count. Compute it again to check that they agree.
    for was_incomplete in (False, True):
        if body.confirm == _confirmation(body, client, query, previewed_count, is_incomplete=was_incomplete):
            return query, min(previewed_count, MOST_MESSAGES), was_incomplete
    raise ChangedMatchesError(f"the confirmation belongs to another query, topic or time range; {_ASK_AGAIN}")


def _parse_query(body: ErasureRequest, services: QueryServices) -> search_params.Query:
    """Parse the query and the time range of an erasure. Raises RequestError if the query is empty or ambiguous."""
    if body.query is not UNSET and body.q is not UNSET:
        raise RequestError("q is another name for query: give one of them")
    params = {"q": body.query or body.q or ""}
    if body.since is not UNSET:
        params["from"] = str(body.since)
    if body.until is not UNSET:
        params["to"] = str(body.until)

    # Without topics, @topic is a field. Other facades may declare topics, so refuse a query that could mean either.
    query = search_params.parse(params, has_topics=True, formats=services.formats)
    if not services.has_topics and query.search != search_params.search(params, formats=services.formats):
        raise RequestError('this server has no [topics], so it cannot erase by @topic; for a field, write "@topic"')
    if not query.search:
        raise RequestError(f"an erasure needs a query with a condition, such as {_EXAMPLE}")
    return query


def _confirmation(
    body: ErasureRequest, client: Client, query: search_params.Query, messages: int, *, is_incomplete: bool
) -> str:
    """Return the string that a client sends back to confirm a preview: its range, its count and a request digest.

    It only guards against mistakes, so it needs no secret.
    """
    # `c1` is the version of this format. The digest also ties the result to the search and the topics.
    bounds = f"c1.{query.after}.{query.before}.{messages}"
    asked = [bounds, query.search, client.topics and sorted(client.topics), str(body.since), str(body.until)]
    if is_incomplete:
        asked.append("incomplete")
    return f"{bounds}.{hashlib.sha256(msgspec.json.encode(asked)).hexdigest()[:16]}"


# The preview


def _find_matches(
    client: Client,
    query: search_params.Query,
    timing: Timing,
    must_end: Callable[[], bool],
    known: Sequence[whole_entries.MatchedEntry] = (),
) -> _Matches:
    """Fetch a sample of the newest matches, and count all matches by topic. This has no time limit.

    The query in the result ends at the newest match, so that later messages are not erased. The `known` long entries
    count as matches without a test.
    """
    entries = whole_entries.MatchingEntries(client, query, SAMPLE, timing)
    entries.find(functools.partial(_raise_if_cancelled, must_end), known)

    sample: list[Message] = []
    request = replace(_without_parts(query).request(SAMPLE), newest_first=True)
    with DividedScan(client, request, Page, timing, wanted=SAMPLE) as pages:
        for page in pages:
            _raise_if_cancelled(must_end)
            sample = [*sample, *page.entries][:SAMPLE]
            if len(sample) == SAMPLE:
                break

    # The range ends at the newest match, or at the newest reason for a warning, so that the erasure repeats that.
    last_ids = [*(message.id for message in sample), *(entry.part_ids[-1] for entry in entries.entries)]
    last_ids += entries.uncertain
    if not last_ids:
        # The range becomes empty, so that confirming this preview cannot erase a message that arrives later.
        return _Matches(dataclasses.replace(query, before=ids.first_id(0)), [], {})
    end = ids.following(max(last_ids))  # The last parts of an entry may lie beyond the range that was asked for.
    query = dataclasses.replace(query, before=min(end, query.before or end))

    # A sample that is not full has all matches, so the log is not searched again.
    if len(sample) < SAMPLE:
        by_topic = Counter(message.topic for message in sample)
    else:
        by_topic = _count_by_topic(client, _without_parts(query), timing, must_end)
    short = by_topic.total()

    for entry in entries.entries:
        by_topic[entry.topic] += len(entry.part_ids)
    sample = sorted([*sample, *entries.sample], key=lambda message: message.id, reverse=True)[:SAMPLE]
    return _Matches(query, sample, dict(sorted(by_topic.items())), short, entries.entries, entries.warning)


def _without_parts(query: search_params.Query) -> search_params.Query:
    return dataclasses.replace(query, search=whole_entries.without_parts(query.search))


def _count_by_topic(
    client: Client, query: search_params.Query, timing: Timing, must_end: Callable[[], bool]
) -> Counter[str]:
    request = Count(
        step_ms=ALL_MS,
        after=query.after,
        before=query.before,
        search=query.search,
        group=(group_by_dimensions.TOPIC,),
        top=PAGE_MESSAGES,
    )
    by_topic = Counter[str]()
    with DividedScan(client, request, Counted, timing) as replies:
        for reply in replies:
            _raise_if_cancelled(must_end)
            for summary in reply.summaries:
                for key, count in summary.values:
                    (topic,) = group_by_dimensions.values_of(key)
                    by_topic[stored_name(str(topic))] += count
    return by_topic


def _newest_first(
    client: Client, matches: _Matches, timing: Timing, must_end: Callable[[], bool]
) -> Generator[Message, None, None]:
    """Yield the short matches, newest first. The log is searched again only if the sample lacks some."""
    sampled = [message for message in matches.sample if not is_part(message)]
    if matches.short <= len(sampled):
        yield from sampled
        return
    remaining = matches.short
    request = replace(_without_parts(matches.query).request(), newest_first=True)
    with DividedScan(client, request, Page, timing) as pages:
        for page in pages:
            _raise_if_cancelled(must_end)
            yield from page.entries[:remaining]
            remaining -= len(page.entries)
            if remaining <= 0:  # the older part of the log has no match
                return


def _topic_refusals(client: Client, matched: tuple[str, ...], timing: Timing) -> dict[str, str]:
    """Ask the nodes whether each matched topic allows erasure. Return the reason for each topic that does not."""
    refusals = {}
    for topic in filter(None, matched):
        try:
            client.erase_all((), timing, topics=(topic,))  # Without ids, the nodes only check the topic.
        except NotErasableError as error:
            refusals[topic] = str(error)
    return refusals


def _refusal(body: ErasureRequest, matches: _Matches, refusals: dict[str, str]) -> RequestError | None:
    """Return the error that forbids this erasure, because of a protected topic or too many matches, or None."""
    if refusals:
        others = [shown_name(topic) for topic in matches.by_topic if topic not in refusals]
        advice = (
            f'to erase the other matches, name their topics: --topic {",".join(others)}, or "topic" in the body'
            if others
            else "no match is in another topic that --topic could name"
        )
        return NotErasableError(f"{'; '.join(refusals.values())}; nothing was erased, and {advice}")
    if body.at_most is not UNSET and len(matches) > body.at_most:
        return ChangedMatchesError(
            f"nothing was erased: the number of matches is {len(matches):,}, but at most {body.at_most:,} may be "
            "erased; narrow the query, such as order=4711 instead of 4711, or raise the limit"
        )
    if len(matches) > MOST_MESSAGES:
        return RequestError(
            f"{len(matches):,} messages match, over the limit of {MOST_MESSAGES:,} for one erasure; "
            "check the query, or divide the erasure with from and to"
        )
    return None


def _preview(
    body: ErasureRequest,
    services: QueryServices,
    matches: _Matches,
    refusals: dict[str, str],
    request: falcon.Request,
    *,
    hint: str,
) -> ErasurePreview:
    """Describe what the erasure would erase. The preview has a confirmation unless the erasure would be refused."""
    client = services.client
    context = request.context
    refusal = _refusal_if_copied_host(services) or _refusal(body, matches, refusals)
    with contextlib.closing(_newest_first(client, matches, context.timing, context.must_end)) as messages:
        in_entries = [entry.subjects for entry in matches.entries]
        fields, examined = preview_matched_fields.count(client.scheduler, matches.query.search, messages, in_entries)
    text = body.query or body.q or ""
    further_matches = functools.partial(_further_matches, body, services, matches, request)
    unfinished = _why_unfinished(request)
    confirmation = _confirmation(body, client, matches.query, len(matches), is_incomplete=bool(unfinished))
    return ErasurePreview(
        messages=len(matches),
        topics=[
            TopicMatches(shown_name(topic), count, topic not in refusals) for topic, count in matches.by_topic.items()
        ],
        fields=fields,
        examined=examined,
        sample=[message_body(message, services.default_topic) for message in matches.sample],
        is_broad=_matches_empty_message(matches.query, ("", *matches.by_topic)),
        confirmation=UNSET if refusal else confirmation,
        refusal=str(refusal) if refusal else UNSET,
        hint=hint or UNSET,
        warning="; ".join(filter(None, (matches.warning, unfinished))) or UNSET,
        found=UNSET if matches.found == len(matches) else matches.found,
        url_encoded=further_matches(other_spellings.with_url_spellings(text, services.formats)),
        partial=further_matches(bare_numbers.with_wildcards(text)),
    )


def _further_matches(
    body: ErasureRequest, services: QueryServices, matched: _Matches, request: falcon.Request, wider_text: str
) -> FurtherMatches | UnsetType:
    """Count the messages beyond the `matched` ones that a wider form of the request's query would erase."""
    if wider_text in (body.query, body.q):
        return UNSET
    try:
        wider = _parse_query(replace(body, query=wider_text, q=UNSET), services)
    except QueryError:  # It exceeds the limits of a query, which must not prevent the erasure that was asked for.
        return UNSET
    context = request.context
    wider_matches = _find_matches(services.client, wider, context.timing, context.must_end, matched.entries)
    further = len(wider_matches) - len(matched)
    return FurtherMatches(further, wider_text) if further > 0 else UNSET


# The erasure


def _erase(
    client: Client, matches: _Matches, limit: int, request: falcon.Request, *, warning: str | UnsetType
) -> Generator[ErasureRecord, None, None]:
    """Erase the matches page by page, yielding the audit record at the start, after each page, and at the end.

    Raises ChangedMatchesError rather than erase more than `limit` messages. After that or another of _FAILURES, the
    erasure is recorded as interrupted.
    """
    token, must_end = request.context.client, request.context.must_end
    record = erasure_records.record_begin(client, token, matches.by_topic or client.topics or (), len(matches))
    record = replace(record, warning=warning)
    erased = 0  # These include the other parts of a long entry.
    log.info("erasure by query began", id=record.id, client=token, topics=record.topics, messages=record.messages)
    client = client.within(tuple(matches.by_topic))  # Only these topics were checked for whether they allow erasure.
    try:
        yield record
        with contextlib.closing(_ids_to_erase(client, matches)) as pages:
            for message_ids in pages:
                _raise_if_cancelled(must_end)
                if erased + len(message_ids) > limit:
                    raise ChangedMatchesError(f"more than the {limit:,} confirmed messages match now; {_ASK_AGAIN}")
                _erase_ids(client, message_ids)
                erased += len(message_ids)
                record = replace(record, erased=erased)
                yield record
    except (*_FAILURES, GeneratorExit):  # The generator is closed when the client of a stream leaves.
        log.warning("erasure by query was interrupted", id=record.id, erased=erased)
        with contextlib.suppress(ServiceError):  # then the record stays unfinished
            erasure_records.record_interruption(client, record)
        raise

    record = erasure_records.record_end(client, record, incomplete_answers.missing_nodes(request))
    log.info(f"erasure by query is {record.state}", id=record.id, erased=erased)
    yield record


def _ids_to_erase(client: Client, matches: _Matches) -> Generator[list[str], None, None]:
    """Yield the ids of the matches, a page at a time: first the parts of the long entries, and then the others."""
    yield from whole_entries.in_requests(matches.entries)
    if matches.short:
        with contextlib.closing(_pages_with_retries(client, _without_parts(matches.query))) as pages:
            yield from ([message.id for message in page.entries] for page in pages)


def _pages_with_retries(client: Client, query: search_params.Query) -> Generator[Page, None, None]:
    """Yield the pages of a search, resuming at the cursor after a failure. Give up after ATTEMPTS in a row."""
    cursor: str | None = query.after
    consecutive_failures = 0
    while cursor is not None:
        try:
            with DividedScan(client, replace(query.request(), after=cursor), Page) as pages:
                for page in pages:
                    cursor = page.next  # None after the last page
                    consecutive_failures = 0
                    yield page
        except UnavailableError:
            consecutive_failures += 1
            if consecutive_failures == ATTEMPTS:
                raise


def _erase_ids(client: Client, message_ids: Sequence[str]) -> None:
    """Erase any number of messages."""
    for start in range(0, len(message_ids), PAGE_MESSAGES):
        _erase_page(client, tuple(message_ids[start : start + PAGE_MESSAGES]))


def _erase_page(client: Client, message_ids: tuple[str, ...]) -> None:
    """Erase up to PAGE_MESSAGES messages. Only the error of the last of ATTEMPTS is raised."""
    for _ in range(ATTEMPTS - 1):
        with contextlib.suppress(UnavailableError):
            client.erase_all(message_ids, Timing())
            return
    client.erase_all(message_ids, Timing())


def _progress_lines(steps: Generator[ErasureRecord, None, None]) -> Generator[bytes, None, None]:
    """Encode progress records as NDJSON. After a failure, send a last line with the reason, and abort the stream."""
    with contextlib.closing(steps):
        record = next(steps)  # until the first line, an error sets the status
        try:
            yield msgspec.json.encode(record) + b"\n"
            for record in steps:
                yield msgspec.json.encode(record) + b"\n"
        except _FAILURES as error:
            yield msgspec.json.encode(replace(record, state="interrupted", reason=_interruption_message(error))) + b"\n"
            raise ConnectionAbortedError("an erasure was interrupted") from error


def _interruption_message(error: Exception) -> str:
    advice = "; repeat it to erase the rest" if isinstance(error, ServiceError) else ""
    return f"the erasure is incomplete: {error}{advice}"


def _raise_if_cancelled(must_end: Callable[[], bool]) -> None:
    if must_end():
        raise UnavailableError("the erasure", "its client disconnected, or its token was changed")
