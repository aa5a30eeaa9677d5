"""Builds the links from an alert notification to the web UI, such as the search for the lines that made it fire.

The parameters of these URLs are defined in the UI's `log/url-state.js`.
"""

import contextlib
import functools
import re
from collections.abc import Mapping
from urllib.parse import quote, urlencode, urljoin, urlsplit

from common import ids
from common.alerts.daily_digest_rows import DigestRow, rows_of
from common.alerts.destinations import new_message_kinds_text
from common.alerts.destinations.error_links import OPEN_THE_ERROR, error_link, listed_error_links
from common.alerts.destinations.notification_content import Contents, NotificationContent, combined
from common.alerts.notifications import ERROR_KIND, EXAMPLE_COLUMN, RECORD_KIND, TEMPLATE, Notification, Occasion
from common.alerts.rules import MOST_RULES, RuleKind
from common.errors import QueryError
from common.query.error_tracking.http_requests import Request
from common.query.error_tracking.kind_details import ALL_PARTS
from common.query.grouping import group_by_dimensions
from common.query.pipelines.pipeline_plans import StagedQuery
from common.query.records import service_and_host as sources
from common.query.stages.stats import Stats
from common.query.syntax.parser import parse, parse_table, without_prefix
from common.topics import shown_name

LINK_CHARACTERS = 2_000  # fits into a block of Slack, a header, and any browser
ROW_LINK_CHARACTERS = 500  # A digest has up to 15 of these.
BEFORE_MS = 600_000  # The changes around the start of an alert begin this long before it ...
AFTER_MS = 300_000  # ... and end this long after its first window or its silence.


def search_link(page_url: str, content: NotificationContent, *, like_example: bool = False) -> str:
    """Return the URL of the search for a notification's lines: its rule's query, topics, group and time range.

    If that URL would be too long, it leaves out the group, or else only points to the first message. For a digest, it
    opens the Changes view. With `like_example`, the search has only the lines that the rule may show as examples.
    A status rule has no lines, so its link opens the cluster view.
    """
    notification = content.notification
    rule = content.rule
    query, kind = _query_and_kind(content)
    if kind is RuleKind.COMPUTED and not query:  # Only a status rule has rows without a query.
        return urljoin(page_url, "cluster")
    times = _time_parameters(notification)
    view = {"topic": ",".join(map(shown_name, rule.topics or ())), **times}
    if notification.shown_kind is RuleKind.CHANGES:
        view["view"] = "changes"
    if notification.new_kinds > 1:
        view |= {"view": "patterns", "new": "1"}

    # Build the search, without any `stats`. `group` collects the fields and values that narrow it to this notification,
    # such as {"host": "web-1"}.
    search, field_of = _search_of(query, kind, rule.by)
    if like_example and kind is RuleKind.COMPUTED:
        search = narrowed_query(search, _example_condition(query))
    group = {field_of[name]: value for name, value in content.group.items() if name in field_of}

    new_kind_values = _new_kind_values(content)
    group |= new_kind_values

    # The parameters of four links, from the most exact to the shortest. The first one that fits is taken.
    first_message = {"id": notification.ids[0] if notification.ids else ""}
    group_search = {"q": group_query(search, group), **view}
    rule_search = {"q": search, **view}
    if new_kind_values:  # without its pattern, only the id leads to the new kind
        rule_search |= first_message
    for parameters in (group_search, rule_search, first_message | view, first_message | times):
        link = _link(page_url, parameters)
        if len(link) <= LINK_CHARACTERS:
            break
    return link


def _query_and_kind(content: NotificationContent) -> tuple[str, RuleKind]:
    """Return the query and the kind of rule that led to a notification. The rule may have been edited since."""
    notification = content.notification
    if notification.query is None:
        return content.rule.query, content.rule.kind
    return notification.query, notification.kind


def _new_kind_values(content: NotificationContent) -> dict[str, str]:
    """Return the filter that finds the new kind of message which a notification reports, or {} if it reports none.

    An example is `{"@record(kind)": "GET /cart 500"}`. If the notification lacks that value, the filter uses its
    exception, or else its text pattern.
    """
    notification = content.notification
    if not notification.new_kinds:
        return {}
    template = new_message_kinds_text.text_of(notification, TEMPLATE)
    if not template:  # The notification only counts new kinds, or its texts were erased.
        return {}
    if record_kind := new_message_kinds_text.text_of(notification, RECORD_KIND):
        return {group_by_dimensions.RECORD_KIND: record_kind}
    if error_kind := new_message_kinds_text.text_of(notification, ERROR_KIND):
        return {"@error(kind)": error_kind}
    return {group_by_dimensions.PATTERN: template}


def named_links(page_url: str, contents: Contents, *, like_example: bool = False) -> dict[str, str]:
    """Return the links of a message by caption: the search, the runbook, and what changed around that time.

    The URLs have no character that could end a link in any markup.
    """
    summary = combined(contents)
    is_digest = summary.notification.shown_kind is RuleKind.CHANGES
    view = "search"
    if is_digest:
        view = "changes"
    elif summary.rule.watches_status:
        view = "status"
    links = {
        f"Open the {view}": search_link(page_url, summary, like_example=like_example),
        "Runbook": summary.rule.runbook,
        "What changed": "" if is_digest else _changes_link(page_url, summary),
    }
    return {caption: _escape_url(url) for caption, url in links.items() if url}


def links_for_people(page_url: str, contents: Contents) -> dict[str, str]:
    """Return the links for a message in a chat, ntfy or e-mail, as {caption: URL}.

    These are the `named_links`, preceded by a link to the error's page if the message is about one error. For a rule
    that computes a value, `like_example` narrows the linked search to the lines that may serve as its examples.
    """
    links = named_links(page_url, contents, like_example=True)
    error_url = error_link(page_url, contents)
    return {OPEN_THE_ERROR: _escape_url(error_url), **links} if error_url else links


def row_links(page_url: str, contents: Contents) -> dict[str, str]:
    """Like `named_links`, for the rows of a digest and for the errors in a summary of new kinds."""
    rows = enumerate(rows_of(contents[0].notification), 1)
    changes = {f"Change {number}": row_link(page_url, contents[0], row) for number, row in rows}
    return changes | {caption: _escape_url(url) for caption, url in listed_error_links(page_url, contents).items()}


def row_query(digest: NotificationContent, row: DigestRow) -> str:
    """Return the query for the messages of one row of a digest."""
    query, _ = _query_and_kind(digest)
    return narrowed_query(query, row.query)


def row_link(page_url: str, digest: NotificationContent, row: DigestRow) -> str:
    """Return the URL of the search for one row of a digest, or of its example message if that would be too long."""
    parameters = {
        "q": row_query(digest, row),
        "topic": ",".join(map(shown_name, digest.rule.topics or ())),
        # If a row says that messages have become rarer, its example is from before that. The range must include it.
        "from": min(row.since, ids.time_text(row.id)),
        "to": row.until,
    }
    link = _link(page_url, parameters)
    return _escape_url(link if len(link) <= ROW_LINK_CHARACTERS else _link(page_url, {"id": row.id}))


def has_short_host(url: str) -> bool:
    """Check whether a URL's host is a name without a dot, as in `http://logbox:5000/`.

    Several chats take a link to such a host for invalid. Their messages must show the address as text instead.
    """
    return not re.search("[.:]", urlsplit(url).hostname or "")


def group_query(query: str, group: Mapping[str, str | None]) -> str:
    """A rule's query, narrowed to a group if the query language can say that."""
    terms = " ".join(filter(None, (_term(name, value) for name, value in group.items())))
    return narrowed_query(query, terms)


def narrowed_query(query: str, terms: str) -> str:
    """Add terms to a rule's query. Return the query without them if the result does not parse."""
    query = without_prefix(query).strip()
    if not (terms and query):
        return terms or query
    try:
        # After a pipe, the terms go last, because a stage may create the field that they test. Otherwise they are
        # appended, with parentheses around a query that has OR.
        if isinstance(parse(query), StagedQuery):
            narrowed = f"{query} | {terms}"
        else:
            narrowed = f"({query}) {terms}" if "OR" in query else f"{query} {terms}"
        parse(narrowed)
    except QueryError:  # such as for too many terms
        return query
    return narrowed


def _time_parameters(notification: Notification) -> dict[str, str]:
    """Return the `from` and `to` parameters for the search of a notification, as far as they make sense."""
    times = {}
    # The range of a silence has no matches to show. Without a range, the page shows the last match instead.
    if notification.to_ms and (notification.kind != RuleKind.ABSENT or notification.occasion == Occasion.RESOLVED):
        times = {"from": ids.text_of_ms(notification.from_ms), "to": ids.text_of_ms(notification.to_ms)}
    if notification.new_kinds:  # whoever opens it later also wants the messages that have followed
        times.pop("to", None)
    return times


def _changes_link(page_url: str, content: NotificationContent) -> str:
    """Return the URL of the Changes view around the time at which an alert began to fire; "" for other occasions.

    It has no query or topic, because the cause may lie outside the rule's messages.
    """
    notification = content.notification
    if notification.occasion is not Occasion.FIRING or not notification.to_ms:
        return ""
    from_ms = max(notification.from_ms - BEFORE_MS, 0)
    to_ms = notification.from_ms + (content.rule.window_ms or content.rule.absent_ms) + AFTER_MS
    return _link(page_url, {"view": "changes", "from": ids.text_of_ms(from_ms), "to": ids.text_of_ms(to_ms)})


def _link(page_url: str, parameters: Mapping[str, str]) -> str:
    query = urlencode({name: value for name, value in parameters.items() if value}, quote_via=quote)
    return f"{page_url}?{query}".removesuffix("?")


def _escape_url(url: str) -> str:
    """Percent-encode the characters that could end a link in Markdown, HTML or Slack."""
    return quote(url, safe="%/:?#[]@&=+,;!$*")


@functools.lru_cache(MOST_RULES)
def _search_of(query: str, kind: RuleKind, by: tuple[str, ...]) -> tuple[str, Mapping[str, str]]:
    """Return the search part of a rule's query, and the field from which each name in `by` comes.

    Names that the query computes have no such field, and are left out.
    """
    if kind != RuleKind.COMPUTED:
        return query, {name: name for name in by}

    # In a table query, `by` names columns. For `level=error | stats count() by host`, the result is "level=error" and
    # {"host": "host"}.
    table = parse_table(query, has_topics=True)
    columns = table.plan.schema().columns
    sources = {name: columns[name].source for name in by if name in columns}
    return table.search_text, {name: source for name, source in sources.items() if isinstance(source, str)}


@functools.lru_cache(MOST_RULES)
def _example_condition(query: str) -> str:
    """Return the condition by which a table query chooses its example lines, as the user typed it, or "".

    A column named `threefold.example` (EXAMPLE_COLUMN) chooses them. For `stats last(status) if (status>=500) as
    threefold.example`, the result is `status>=500`.
    """
    table = parse_table(query, has_topics=True)
    stats = table.plan.stages[0]
    if not isinstance(stats, Stats):  # The condition may test a computed column, which a search does not have.
        return ""

    # The plan has only the parsed condition. Find its text by parsing each filter that the user has typed.
    conditions = [aggregate.condition for aggregate in stats.aggregates if aggregate.name == EXAMPLE_COLUMN]
    for text in table.filters:
        with contextlib.suppress(QueryError):
            if parse(text, has_topics=True) in conditions:
                return f"({text})" if "OR" in text else text
    return ""


def _term(dimension: str, value: str | None) -> str:
    """Return the query term that selects one value of a dimension, such as `host=web1`, or "" if there is none.

    A missing value gives a term such as `-host=*`. A value that may have been truncated gives a prefix search.
    """
    # A kind's parts are groups of their own. They may appear after the link was made, but a request never has any.
    if dimension == group_by_dimensions.RECORD_KIND and value:
        term = f"{dimension} = {_quoted(value)}"
        return term if Request.parse(value) else f"{term} -{dimension} = {_quoted(value + ALL_PARTS)}"

    # Computed values such as `@error(type)` are always compared whole and in quotes.
    if dimension in (*group_by_dimensions.ERROR_PARTS, group_by_dimensions.RECORD_KIND):
        return f"-{dimension} = *" if value is None else f"{dimension} = {_quoted(value)}"

    name = _name_in_query(dimension)
    equals = " = " if dimension in group_by_dimensions.RECORD_VALUES else "="
    is_missing = dimension == group_by_dimensions.LEVEL and value == ""
    if value is None or is_missing:
        # A message has no `@shape(path)` if it lacks the field `path`.
        shaped_field = group_by_dimensions.shape_field(dimension)
        return f"-{_field_name(shaped_field)}=*" if shaped_field else f"-{name}{equals}*"

    may_be_truncated = len(value) >= group_by_dimensions.characters_of(dimension)
    if may_be_truncated:  # Only a field allows a prefix search.
        return f"{name}{equals}{_quoted(value)}*" if group_by_dimensions.is_field(dimension) else ""
    is_bare = dimension != group_by_dimensions.PATTERN and re.fullmatch("[a-z0-9][a-z0-9._-]*", value)
    return f"{name}{equals}{value if is_bare else _quoted(value)}"


def _name_in_query(dimension: str) -> str:
    """Return how a query spells a name by which a rule groups: `@level` becomes `level`, and `user id` gets quotes."""
    # FROM_FIELDS are built-in names such as `@service`. They count as fields, but are written without quotes.
    if group_by_dimensions.is_field(dimension) and dimension not in sources.FROM_FIELDS:
        return _field_name(dimension)
    return "level" if dimension == group_by_dimensions.LEVEL else dimension


def _field_name(name: str) -> str:
    is_bare = re.fullmatch("[A-Za-z_][A-Za-z0-9_]*", name) and name.lower() not in ("level", "msg", "and", "or", "not")
    return name if is_bare else _quoted(name)


def _quoted(text: str) -> str:
    """A text in the quotes of the query language."""
    escaped = re.sub(r'["\\]', r"\\\g<0>", text)
    return '"' + re.sub(r"[\x00-\x1f]", lambda match: f"\\u{ord(match[0]):04x}", escaped) + '"'
