"""The tools that a coding agent can call. Each one queries the HTTP API, and returns JSON of limited size.

The docstrings of the tools and the descriptions of their parameters are sent to the agent as its instructions. See
`size_limited_results` for the form of an answer.
"""

import inspect
import time
from collections.abc import Callable, Mapping
from datetime import UTC
from operator import itemgetter
from typing import Annotated, Any, Literal
from urllib.parse import urlencode

from pydantic import Field

from common import ids
from common.errors import QueryError
from common.formats.collection_metadata_fields import is_bookkeeping
from common.query.editor import language_reference
from common.query.grouping import time_buckets
from common.query.levels.log_levels import level_fields
from common.query.records import service_and_host as sources
from common.query.syntax.parser import parse_table
from common.text import times
from scripts.client import Client
from scripts.client.client import connection_of
from scripts.client.search import Json, Search, advice_of
from scripts.client.summaries import WHOLE_RANGE, without_bookkeeping
from scripts.mcp_server import condensed_error_page
from scripts.mcp_server.size_limited_results import ToolResult

# Many agents abandon a call after 60 s.
SEARCH_S = 20.0  # The time limit of one search. `context` makes two, one in each direction.
TABLE_S = 50.0
RULES, GROUPS = 50, 10  # The limits on the list of alerts. Each rule costs a request.

Query = Annotated[str, Field(description='Such as `level>=error host=web-* "disk full"`; see `search`. Empty: all.')]
Since = Annotated[str, Field(description="The start: `15m`, `2h` or `7d` ago, or `2026-11-24T08:00Z`. Empty: none.")]
Until = Annotated[str, Field(description="The end, written like `since`. Empty: none.")]
Topic = Annotated[str, Field(description="Only these topics, with commas. Empty: all that you may read.")]
Environment = Annotated[str, Field(description="Only this environment, such as `production`. Empty: all.")]
Limit = Annotated[int, Field(ge=1, le=1_000, description="The maximum number of entries to list.")]
Bookkeeping = Annotated[bool, Field(description="Also the fields on how a line was collected, such as `_BOOT_ID`.")]
Grouping = Annotated[
    Literal["pattern", "kind"],
    Field(description="`kind` groups exceptions by type and frame, and requests by route; `pattern` only by text."),
]

_NARROW = "Narrow the query or the time range, or raise `limit`."
_RULE_PROPERTIES = (
    *("name", "state", "firing", "last_fired", "last_matched", "muted_until", "muted_groups"),
    *("error", "warning", "suggestion"),
    *("query", "topic", "above", "window", "absent", "new", "changes", "tz", "for", "delay"),
    *("skip_down_hosts", "status", "severity", "labels", "runbook", "title"),
)


class Tools:
    """The questions that an agent can ask through a client. Each returns a rendered `ToolResult`."""

    def __init__(self, client: Client) -> None:
        self._client = client

    def all(self) -> list[Callable[..., str]]:
        analyses: list[Callable[..., str]] = [self.fields, self.table, self.patterns, self.compare, self.sources]
        return [self.search, self.context, *analyses, self.alerts, self.changes, self.errors, self.error]

    def description(self, tool: Callable[..., str]) -> str:
        """What an agent reads about a tool."""
        text = inspect.getdoc(tool) or ""
        return f"{text}\n{language_reference.overview()}" if tool == self.table else text

    def search(
        self,
        *,
        query: Query = "",
        since: Since = "",
        until: Until = "",
        topic: Topic = "",
        limit: Limit = 20,
        oldest_first: bool = False,
        bookkeeping: Bookkeeping = False,
        after: Annotated[str, Field(description="The `next` of the previous result, to continue it.")] = "",
    ) -> str:
        """Read the log messages that match a query, the newest first. For `| stats`, use `table`.

        The query language of all tools; it ignores case, except in field names:
        - `disk full`: both words, in the text or any field. So a bare request id finds its messages in all services.
        - `"disk full"`: a phrase. `-cron`: not. `(a OR b) c`. `time*`: a wildcard.
        - `4711` finds that number, but not 47110; `*4711*` finds both.
        - Fields: `host=web-1`, `host!=web-*`, `user="a b"`, `trace_id=*` (exists), `status>=500`, `dur>1.5s`.
        - `msg~"fail(ed|ure)"`: a regular expression; `msg` is the text.
        - `level>=warn`, `@service=api` and `@host=web-1` work whatever the sender calls these fields.
        - So do `@record(environment) = prod`, and `@record(…)` of `release`, `status` (HTTP), `user` and `trace`.
        - `@error(type) = KeyError`: the root cause of a stack trace. `@error(frame)` is its place.
        - `upstream | extract "took <ms>ms" | ms>100` makes fields from plain text.
        """
        selection = _selection(query, since, until, topic) | {"order": "asc" if oldest_first else "desc"}
        search = self._client.find(selection | _non_empty(after=after), limit)
        messages = [_brief_message(message, bookkeeping=bookkeeping) for message in search.within(SEARCH_S)]
        left_out = _timeout_note(search, limit)

        def cursor_after(count: int) -> str | None:
            """Where to continue if only the first `count` messages fit into the result."""
            return messages[count - 1]["id"] if count < len(messages) else search.cursor

        return ToolResult(
            name="messages",
            items=messages,
            details=advice_of(search) | _non_empty(unmatched=search.unmatched),
            link=self._link(selection),
            has_more=bool(left_out) or search.has_more(),
            advice="More may match: repeat the call with `next` as `after`.",
            left_out=left_out,
            cursor=cursor_after,
        ).render()

    def context(
        self,
        *,
        id: Annotated[str, Field(min_length=1, description="Of a message from `search` or `patterns`.")],  # noqa: A002
        lines: Annotated[int, Field(ge=0, le=100, description="The number of neighbours on each side.")] = 5,
        query: Annotated[str, Field(description="Only neighbours that match, such as `host=web-1`.")] = "",
        topic: Topic = "",
        bookkeeping: Bookkeeping = False,
    ) -> str:
        """Read one message at length, and the messages around it. A negative `offset` is before it."""
        message = _brief_message(self._client.message(id))
        selection = _non_empty(q=query, topic=topic)
        neighbours: list[Json] = []
        details, left_out = {"message": message}, []

        # Search backwards and then forwards from the message. `after` means "next in the given order".
        for order, sign in (("desc", -1), ("asc", 1)):
            search = self._client.find(selection | {"order": order, "after": message["id"]}, lines)
            side = search.within(SEARCH_S)
            for distance, neighbour in enumerate(side, 1):
                neighbours.append({"offset": sign * distance} | _brief_message(neighbour, bookkeeping=bookkeeping))
            details |= advice_of(search)
            left_out += _timeout_note(search, lines)
        return ToolResult(
            name="neighbours",
            items=sorted(neighbours, key=lambda neighbour: abs(neighbour["offset"])),
            details=details,
            link=self._link(selection | {"id": message["id"]}),
            advice="They are the nearest. Ask for the context of the first or the last one.",
            left_out=left_out,
            sort_key=itemgetter("offset"),
        ).render()

    def fields(
        self,
        *,
        query: Query = "",
        since: Since = "",
        until: Until = "",
        topic: Topic = "",
        name: Annotated[str, Field(description="Only this field.")] = "",
        values: Annotated[int, Field(ge=1, le=100, description="The maximum number of values per field.")] = 5,
        bookkeeping: Bookkeeping = False,
    ) -> str:
        """List the fields of the matching messages with their most frequent values. Start here to learn the names.

        `messages` and the number of each value count messages; `others` have a value that is not listed.
        """
        selection = _selection(query, since, until, topic)
        parameters = selection | _non_empty(name=name, top=str(values))
        response = self._client.find_fields(parameters)
        if not bookkeeping:
            response = without_bookkeeping(response, parameters)
        fields = [_brief_field(field) for field in response.pop("fields")]
        left_out = []
        if response.get("approximate"):
            left_out.append("Only the newest matches or the most frequent fields were examined. `table` is exact.")
        if response.pop("hidden", 0):
            left_out.append("Set `bookkeeping` for the fields on how lines were collected.")
        if any("others" in field for field in fields):
            left_out.append("Fields with `others` have more values. Give `name`, and raise `values`.")
        return ToolResult(
            name="fields",
            items=fields,
            details=response,
            link=self._link(selection | _non_empty(field=name)),
            advice="Lower `values`, give `name`, or narrow the query.",
            left_out=left_out,
        ).render()

    def table(
        self,
        *,
        query: Annotated[str, Field(description="A search, which may be empty, then stages such as `| stats`.")],
        since: Since = "",
        until: Until = "",
        topic: Topic = "",
        step: Annotated[
            str, Field(description=f"Also group by `@time`, in steps such as {time_buckets.EXAMPLES}.")
        ] = "",
        tz: Annotated[
            str, Field(description="The time zone of the steps, such as `Europe/Berlin`; UTC if empty.")
        ] = "",
        limit: Limit = 200,
    ) -> str:
        """Compute counts, ratios and percentiles over all matching messages, by group and over time.

        - `level>=error | stats count() as n by @service | sort n desc | limit 10`
        - `| stats count() as n, count() if (status>=500) as bad by host | math bad / n as rate | where n>100`
        - `| extract "took <ms>ms" | stats p95(ms) by @shape(path)`; `@shape` masks the ids in a path.
        - `level>=error | stats count(), min(@time) by @record(kind), @service` lists bugs and failed requests.
        `min(@time)` tells when something began. After a timeout, narrow the search or the time range.
        """
        step = "" if step == WHOLE_RANGE else step
        selection = _selection(query, since, until, topic) | _non_empty(step=step)

        # Check the syntax first, because the `| limit` that is appended below would confuse an error message.
        try:
            # Only whether there is a step matters for the syntax, and not its length.
            parse_table(query, step_ms=1 if step else 0)
        except QueryError:
            self._client.find_table(selection, timeout_s=TABLE_S)  # Its error has a suggestion for the typed query.
            raise
        limited = f"{query} | limit {limit + 1}"  # one more row reveals that the table goes on
        response = self._client.find_table(selection | _non_empty(tz=tz) | {"q": limited}, timeout_s=TABLE_S)
        rows = response.pop("rows")

        # The agent did not write that limit, so remove it from the suggestion and the hint.
        if suggested := response.get("suggestion"):
            response["suggestion"] = suggested.removesuffix(f"| limit {limit + 1}").strip()
            response["hint"] = response["hint"].replace(suggested, response["suggestion"])
        return ToolResult(
            name="rows",
            items=rows[:limit],
            details=response,
            link=self._link(selection),
            has_more=len(rows) > limit,
            advice="The table has more: use `| sort`, `| where`, a longer `step` or a higher `limit`.",
            left_out=["Values that are not numbers were `skipped`."] if "skipped" in response else [],
        ).render()

    def patterns(
        self,
        *,
        query: Query = "",
        since: Since = "",
        until: Until = "",
        topic: Topic = "",
        new_since: Annotated[str, Field(description="Only kinds that never occurred before this time: `1h`.")] = "",
        by: Grouping = "kind",
        limit: Limit = 15,
    ) -> str:
        """Reduce the matches to their kinds, with `<*>` for what varies. `new_since` shows what a deploy broke.

        Each kind has its count, its `trend` over time, an example, and the `query` that finds its messages.
        """
        selection = _selection(query, since, until, topic)
        new_since = _absolute_time("new_since", new_since)
        response = self._client.find_patterns(selection | _non_empty(by=by, new_since=new_since, top=str(limit)))
        patterns, has_more = response.pop("patterns"), response.pop("more_patterns")
        only_new = {"new": "1", "from": new_since} if new_since else {}
        return ToolResult(
            name="patterns",
            items=[_brief_pattern(pattern) for pattern in patterns],
            details=response,
            link=self._link(selection | {"view": "patterns"} | only_new),
            has_more=has_more,
            advice=_NARROW,
            left_out=["Not all messages were examined; see `note`."] if response["approximate"] else [],
        ).render()

    def compare(
        self,
        *,
        query: Query = "",
        since: Since = "",
        until: Until = "",
        topic: Topic = "",
        against: Annotated[Literal["both", "others"], Field(description="`others` ignores the time before.")] = "both",
        by: Grouping = "kind",
        limit: Limit = 10,
        bookkeeping: Bookkeeping = False,
    ) -> str:
        """Rank the field values and patterns that stand out in the matches, against other messages and the time before.

        Give the symptom as the query, such as `level>=error` or `took_ms>500`, and its start as `since`.
        The likeliest cause comes first; add its `query` to yours to read its messages. `share` is its part of the
        matches, and `rate` the part of its own messages that match. No findings: chance explains all differences.
        """
        selection = _selection(query, since, until, topic)
        options = {"by": by, "against": against, "top": str(limit), "bookkeeping": str(bookkeeping).lower()}
        response = self._client.find_comparison(selection | options)
        findings, has_more = response.pop("findings"), response.pop("more_findings")
        return ToolResult(
            name="findings",
            items=findings,
            details=response,
            link=self._link(selection | {"view": "compare", "against": against}),
            has_more=has_more,
            advice=_NARROW,
            left_out=["Not all messages or fields were examined; see `notes`."] if response["approximate"] else [],
        ).render()

    def changes(
        self,
        *,
        query: Query = "",
        since: Annotated[str, Field(description="A little before the trouble: `2h` or a time. Empty: an hour.")] = "",
        until: Until = "",
        topic: Topic = "",
        tz: Annotated[str, Field(description="The users' time zone, such as `Europe/Berlin`; UTC if empty.")] = "",
        ranked: Annotated[bool, Field(description="The most serious first. False: the earliest.")] = True,
    ) -> str:
        """List what has changed in all services. Start an incident here, with no query.

        Lines are `new`, `rose`, `fell`, `stopped` or `slower` than before and on earlier days. A `rare` line shortly
        before them may be a trigger, or chance. Pass a row's `query` to `search`. `messages` counts the matches.
        """
        selection = _selection(query, since, until, topic)
        response = self._client.find_changes(selection | _non_empty(tz=tz, ranked=str(ranked).lower()))
        rows, omitted = response.pop("changes"), response.pop("left_out")
        left_out = [f"Less important rows that are not listed: {omitted}."] if omitted else []
        if response["approximate"]:
            left_out.append("Not all messages were examined; see `notes`.")
        return ToolResult(
            name="changes",
            items=[_brief_change(row) for row in rows],
            details=response,
            link=self._link({"from": response["from"]} | selection | {"view": "changes"}),
            advice="Narrow the query or the time range.",
            left_out=left_out,
        ).render()

    def errors(
        self,
        *,
        query: Query = "",
        since: Since = "",
        until: Until = "",
        topic: Topic = "",
        environment: Environment = "",
        sort: Literal["priority", "last", "first", "count", "users"] = "priority",
        limit: Limit = 15,
    ) -> str:
        """List the open errors, which nobody has ignored or resolved: those that are `back` first, then the `new`.

        An error has the level error or fatal, or a status of 5xx. Pass the members of its `page` to the tool `error`.
        `occurrences` counts failures, of which each may leave several `messages`. Marks hide further ones, which are
        counted in `ignored` and `resolved`.
        """
        selection = _selection(query, since, until, topic)
        response = self._client.find_errors(selection | _non_empty(environment=environment, sort=sort, top=str(limit)))
        return ToolResult(
            name="errors",
            items=[_brief_error(row, environment) for row in response["errors"]],
            details=_pick(response, "messages", "hidden", "note", "hint"),
            link=self._link(selection | _non_empty(view="errors", environment=environment)),
            has_more=response["left_out"] > 0,
            advice=_NARROW,
            left_out=["Not all messages were examined; see `note`."] if response["approximate"] else [],
        ).render()

    def error(
        self,
        *,
        at: Annotated[str, Field(description="A message's id, which is enough. Empty: the newest.")] = "",
        kind: Annotated[str, Field(description="From `errors`, or a value of `@record(kind)`.")] = "",
        service: Annotated[str | None, Field(description="Only this one. Empty: lines without a service.")] = None,
        excepted: Annotated[tuple[str, ...], Field(description="Kinds to leave out, from `errors`.")] = (),
        environment: Environment = "",
        topic: Topic = "",
    ) -> str:
        """Read all about one error: its state, releases, users, a stack trace, and the `lines` of the same request.

        The root cause and the innermost frame come first. `lines` come from all services if `related.by` is `trace`,
        and else from the same source; a negative `offset` is before the error. Pass `older` or `newer` as `at`.
        """
        client = self._client.in_topic(topic.split(",")) if topic else self._client
        page = client.error(kind, service=service, excepted=excepted, environment=environment, at=at)
        link = _non_empty(view="error", kind=page["kind"], at=at, environment=environment, topic=topic)

        link["except"] = page["except"]
        # An empty service means lines without one, and must stay in the link. Only None means all services.
        if page["service"] is not None:
            link["service"] = page["service"]
        return condensed_error_page.result_of(page, self._link(link)).render()

    def sources(
        self, *, query: Query = "", since: Since = "", until: Until = "", topic: Topic = "", limit: Limit = 30
    ) -> str:
        """List each service with its files or containers, and how their lines are read; those with a `remedy` first.

        Lines without a level escape `level>=error`, and those without a time of their own may be out of order.
        Give the user a remedy's `config` or `collector_config`.
        Its `query`, or an `older_query`, reads the stored lines better in `table`.
        The `query` of the kind `description` works only after the hosts have restarted with that `config`; until then,
        use `extract`. Leave a `command` to the user: it stores a file a second time, so the first must be erased.
        """
        selection = _selection(query, since, until, topic)
        response = self._client.find_sources(selection | {"top": str(limit)})
        listed, has_more = response.pop("sources"), response.pop("more_sources")

        # Sources with a remedy come first, because False sorts before True.
        listed.sort(key=lambda source: not source["remedy"])
        if uncollected := response.pop("uncollected", None):  # The whole list could crowd out the sources.
            response["uncollected"] = {"count": len(uncollected), "first": uncollected[:10]}
        if declined := response.pop("declined", None):
            response["declined"] = {"count": len(declined), "first": declined[:10]}
        if uploads := response.pop("uploads", None):
            response["uploads"] = {"latest": uploads[:10]}
        return ToolResult(
            name="sources",
            items=[{name: value for name, value in source.items() if value not in (None, "")} for source in listed],
            details=response,
            link=self._link(selection, "sources"),
            has_more=has_more,
            advice=_NARROW,
            left_out=["Not all sources were examined; see `notes`."] if response["notes"] else [],
        ).render()

    def alerts(self, *, name: Annotated[str, Field(description="Only this rule, with more groups.")] = "") -> str:
        """List the alert rules that fire now, also muted ones, and then those with an error, a warning or no state.

        `firing` is the number of a rule's groups that fire. Pass its `query` to `search`, or with `stats` to `table`.
        """
        if name:
            return self._groups_of_rule(name).render()
        rules = self._client.alerts()
        notable = [
            rule
            for rule in rules
            if rule["firing"] or rule["error"] or rule.get("warning") or rule["state"] == "unknown"
        ]
        notable.sort(key=lambda rule: not rule["firing"])  # The firing rules come first.
        listed = [self._client.alert(rule["name"]) for rule in notable[:RULES]]  # Only this request has the groups.
        firing_rules = [rule for rule in rules if rule["firing"]]
        has_more_groups = any(rule["firing"] > GROUPS for rule in listed)
        return ToolResult(
            name="alerts",
            items=[_pick(rule, *_RULE_PROPERTIES) | {"groups": rule["groups"][:GROUPS]} for rule in listed],
            details={"rules": len(rules), "firing_rules": len(firing_rules)},
            link=self._link({}, "alerts"),
            has_more=len(notable) > RULES,
            advice="The link shows all.",
            left_out=[f"A rule lists only {GROUPS} groups. Give its `name` for more."] if has_more_groups else [],
        ).render()

    def _groups_of_rule(self, name: str) -> ToolResult:
        """Return the firing groups of one alert rule, with the rule's settings as details."""
        rule = self._client.alert(name)
        return ToolResult(
            name="groups",
            items=rule["groups"],
            details=_pick(rule, *_RULE_PROPERTIES),
            link=self._link({"name": name}, "alerts"),
            has_more=rule["firing"] > len(rule["groups"]),
            advice="`table` can group the matches of the rule's query.",
        )

    def _link(self, parameters: Mapping[str, str | list[str]], page: str = "") -> str:
        return f"{connection_of(self._client).url}/{page}?{urlencode(parameters, doseq=True)}".removesuffix("?")


def _selection(query: str, since: str, until: str, topic: str) -> dict[str, str]:
    """The parameters that select messages, both in the API and on the web page."""
    return _non_empty(
        **{"q": query, "from": _absolute_time("since", since), "to": _absolute_time("until", until), "topic": topic}
    )


def _absolute_time(argument: str, text: str) -> str:
    """Convert a time such as "1h" to RFC 3339, so that a link still shows the same range later. "" stays "".

    The default zone is UTC, as in all results. `argument` is the name to use in the ValueError for an invalid time.
    """
    if not text:
        return ""
    try:
        typed_ns = times.ns_of_typed(text, time.time_ns(), UTC)

        rounded_up_ms = -(-typed_ns // 10**6)
        return ids.text_of_ms(max(rounded_up_ms, 0))  # A time before 1970 becomes 1970.
    except (ValueError, OverflowError) as error:
        raise ValueError(f"{argument} must be a time such as 1h (ago) or 2026-11-24T08:00Z, not {text!r}") from error


def _timeout_note(search: Search, limit: int) -> list[str]:
    """Tell the agent if a search ran out of time before it found `limit` messages or reached the end of its range.

    The result is a list with that sentence, or else empty. A search that has not reached the end has a `cursor`.
    """
    if search.cursor and search.count < limit:
        return [f"The search ran out of time at the messages of {ids.time_text(search.cursor)}."]
    return []


def _brief_message(message: Json, *, bookkeeping: bool = True) -> Json:
    """Reduce a message to the properties that an agent needs.

    If `bookkeeping` is False, technical fields such as the journal's `_BOOT_ID` are dropped. A field stays in any case
    if the message's service, host or level is derived from it.
    """
    if not bookkeeping and message.get("fields"):
        fields = message["fields"]
        essential: set[object] = set(level_fields(tuple(fields)))  # the names of the fields that must stay
        for service_or_host in sources.SUBJECTS.values():
            # `source_of` maps the field that supplies the name to that name, as in {"app": "shop"}.
            essential.update(sources.source_of(service_or_host, message["msg"], fields))
        kept = {name: value for name, value in fields.items() if name in essential or not is_bookkeeping(name, value)}
        message = message | {"fields": kept}
    return _pick(message, "id", "time", "topic", "msg", "fields")


def _brief_change(row: Json) -> Json:
    """Condense a row of `GET /v1/changes` to its main properties, with one sentence for each related finding."""
    also = [f"{other['finding']} in {other['service']}: {other['title']}" for other in row["also"]]
    brief = _pick(row, "began", "finding", "service", "title", "summary", "query", "example")
    preceding = [_pick(line, "began", "service", "title", "query") for line in row.get("preceded_by", ())]
    return brief | _non_empty(preceded_by=preceding, also=also, more_also=row["more_also"])


def _brief_pattern(pattern: Json) -> Json:
    """Condense an entry of `GET /v1/patterns`: trim its example, and drop a title that only repeats the pattern."""
    example = pattern["example"] or {}
    cause = _non_empty(cause=example.get("error", {}).get("summary"))
    shortened = pattern | {"example": _pick(example, "id", "msg", "service") | cause}
    if shortened.get("title") == shortened["pattern"]:
        del shortened["title"]
    return shortened


def _brief_error(row: Json, environment: str) -> Json:
    """Condense a row of the list of errors, and add the arguments with which the tool `error` shows its page."""
    page = _non_empty(kind=row["kind"], excepted=row["except"], environment=environment)

    # If all occurrences come from one service, limit the page to it. "" stands for lines without a service.
    services = {source["service"] or "" for source in row["sources"]}
    if len(services) == 1:
        page["service"] = services.pop()
    brief = _pick(row, "title", "services", "occurrences", "messages", "users", "first_ever", "last")
    brief |= _pick(row, "environments", "releases")
    brief |= _non_empty(back=row["back"], new=row["new"], ignored=row["ignored"], resolved=row["resolved"])
    return brief | condensed_error_page.notes_of(row) | _non_empty(page=page)


def _brief_field(field: Json) -> Json:
    """Condense an entry of `GET /v1/fields` to a map from values to counts. `others` counts the remaining messages."""
    values = {top["value"] + ("…" if top.get("truncated") else ""): top["messages"] for top in field["values"]}
    omissions = _non_empty(others=field["messages"] - sum(values.values()), approximate=field.get("approximate"))
    return _pick(field, "name", "messages") | {"values": values} | omissions


def _pick(document: Json, *names: str) -> Json:
    """The named properties, except those that are null or have no members."""
    return {name: document[name] for name in names if document.get(name) not in (None, [], {})}


def _non_empty(**values: Any) -> dict[str, Any]:
    """Return the arguments that are truthy, as a dict. Unlike `_pick`, this also drops 0, False and ""."""
    return {name: value for name, value in values.items() if value}
