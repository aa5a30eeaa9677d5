"""Writes the alert messages that people read in chats, ntfy and e-mail: what broke, where, and how badly.

A message has a one-line `heading` and a body, which `NoticeLayout` writes. This wording may change with any release.
Webhooks and pagers get the stable wording in `rendering`. A *summary* is one message for several notifications.
"""

import re
from collections.abc import Iterator
from datetime import UTC, datetime

from msgspec.structs import replace

from common.alerts import daily_digest_rows, title_templates
from common.alerts.destinations import new_message_kinds_text, rendering, unit_failure_text
from common.alerts.destinations.error_links import is_error
from common.alerts.destinations.notification_content import Contents, NotificationContent, combined
from common.alerts.destinations.rendering import (
    ERROR_BYTES,
    FACT_BYTES,
    FIELDS_BYTES,
    LINE_BYTES,
    NAME_BYTES,
    VALUE_BYTES,
    Layout,
    format_pairs,
    plain,
)
from common.alerts.notifications import (
    CAUSE,
    ERROR_KIND,
    EXAMPLE_COLUMN,
    FRAME,
    IGNORED_AT,
    LINES,
    RECORD_KIND,
    RESOLVED_AT,
    Occasion,
)
from common.alerts.rules import RuleKind
from common.error_tracking import failure_details, postgresql_error_details
from common.error_tracking.extract_error_headline import error_line, without_trace
from common.error_tracking.headline_from_line import headline_of, without_preamble
from common.formats.collection_metadata_fields import is_bookkeeping
from common.protocol.log_message import Message, fields_of
from common.query.error_tracking import classify_record, sentry_fields
from common.query.error_tracking.exceptions import escaped_newlines, sentry_events
from common.query.error_tracking.root_cause_exception import root_cause
from common.query.records import derived_record_values, service_and_host
from common.query.records.derived_record_values import ENVIRONMENT, RELEASE
from common.text.plurals import counted
from common.topics import shown_name

HEADING_ERROR_BYTES = 160  # leaves room for the service and the severity
VISIBLE_HEADING_BYTES = 150  # Every destination shows this much of a heading. Slack shows no more.
DISTINCT_CHARACTERS = 3  # A shorter value may be in a line by chance.
_FROM_SAMPLE = " (from a sample of the lines)"
_SOURCES = {"@service": "Service", "@host": "Host"}
_DEPLOYMENT = {ENVIRONMENT: "Environment", RELEASE: "Release"}
# The fields that loggers and OpenTelemetry add to every record. They would crowd out those of the application.
_LOGGER_FIELDS = re.compile(
    r"severity_?(?:number|text)|(?:\w+\.|otel)?(?:trace|span)[._]?(?:id|flags|sampled)|otelServiceName|flags"
    r"|observed_?time\w*|(?:resource|scope|code|thread|process|telemetry)\..+|pid|req\.remotePort",
    re.IGNORECASE,
)
# These say little about a failure, although they may be all that an ordinary line has to say.
_FAILURE_NOISE = re.compile(
    r"level(?:name)?|lvl|severity|logger(?:_?name)?|(?:.*[._])?(?:user[._-]?agent.*|referr?er|headers\..+)"
    r"|http_version|time(?:stamp)?|ts",
    re.IGNORECASE,
)
# These are noise only in the line of an HTTP request. A failed backup may well be about its `agent` or its `bytes`.
_REQUEST_NOISE = re.compile(r"agent|(?:body_)?bytes(?:_sent)?|protocol", re.IGNORECASE)
_EXCEPTION_FIELDS = (sentry_fields.EXCEPTION_TYPE, sentry_fields.EXCEPTION_MESSAGE)
_FATAL = ("fatal", "critical", "panic")  # These levels are worth showing.
_UNITS = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))


def heading(contents: Contents, *, rule_first: bool = False) -> str:
    """Return one line that makes sense by itself, as the subject of an e-mail or on a locked phone.

    Examples are "[critical] shop: 5.3% of requests fail, and 2 more" and "web-1: back to normal (disk-full)".
    `contents` are one or more notifications of one rule. With `rule_first`, the rule's name always follows the
    severity, where mail filters look for it.
    """
    # The column `threefold.example` only chooses the example lines, and is not a value to show.
    contents = [_without_example_column(content) for content in contents]
    whole = combined(contents)
    notification = whole.notification
    if notification.occasion is Occasion.RESOLVED and len(contents) == 1:
        return _recovery_heading(whole, rule_first=rule_first)

    # Describe the first notification that fires. If it has neither a title nor a new error, use the wording for pagers.
    firing = [content for content in contents if content.notification.occasion.is_firing]
    text = _title_or_new_error(firing[0]) if firing else ""
    if not text:
        return rendering.headline(contents, plain(_error_summary(whole), ERROR_BYTES))

    # The text describes one problem, but the message may report several new kinds of errors, or several groups.
    problem_count = notification.new_kinds or len(firing)
    if problem_count > 1:
        text += f", and {problem_count - 1:,} more"
    elif firing[0].is_past_burst:
        text = f"Already over: {text}"
    elif notification.occasion is Occasion.REMINDER:
        text = f"Still firing: {text}"
    if rule_first:
        text = f"{notification.rule}: {text}"
    return rendering.header(f"[{whole.rule.severity}] {text}" if whole.rule.severity else text)


def _recovery_heading(content: NotificationContent, *, rule_first: bool) -> str:
    """Return the heading of one resolved alert, such as "web-1: back to normal (disk-full)".

    E-mail subjects set `rule_first`, for the sake of mail filters, and get "disk-full: web-1: back to normal". An alert
    without a group also begins with its rule.
    """
    rule_name = content.notification.rule
    group = _group_values(content)
    recovery = _recovery(content)
    if group and not rule_first:
        return rendering.header(f"{group}: {recovery} ({rule_name})")
    return rendering.header(": ".join(part for part in (rule_name, group, recovery) if part))


class NoticeLayout(Layout):
    """The body below a `heading`. It leaves out what that already says.

    It has no query, no ids and no bookkeeping fields; the links lead to those.
    """

    def _paragraphs(self, contents: Contents) -> str:
        """Return up to three paragraphs: the facts (or a summary's entries), example lines, and the time and rule."""
        whole = combined(contents)

        # A daily digest and a list of several new kinds keep the layout of the base class.
        if whole.notification.is_digest or whole.notification.new_kinds > 1:
            return super()._paragraphs(contents)
        if len(contents) > 1:
            facts = "\n".join(self._summary_lines(contents))
            said = ""
        else:
            said = self._visible_heading(whole)
            facts = self._captioned(_facts(whole, said))
            if note := self._note(whole, rendering.NOTE_BYTES):
                facts = f"Note: {note}\n{facts}".rstrip()
        metadata = self._metadata(whole, said)

        # The example lines get the bytes that are left, and identical ones are shown once.
        room = self.limit - len(f"{facts}\n\n\n\n{metadata}".encode())
        lines = "\n".join(dict.fromkeys(self._samples(whole, room, said)))
        return "\n\n".join(filter(None, (facts, lines, metadata)))

    def _visible_heading(self, content: NotificationContent) -> str:
        """Return the start of the heading that fits into VISIBLE_HEADING_BYTES once it is escaped."""
        text = heading([content])
        sizes = (len(self.escapes.get(character, character).encode()) for character in text)
        return text[: rendering.count_within(VISIBLE_HEADING_BYTES - len("…".encode()), sizes)]

    def _metadata(self, content: NotificationContent, said: str = "") -> str:
        """Return the last paragraph: a "Caption: value" line each for the time, the rule, its topics and labels.

        The rule is left out if `said`, the visible part of the heading, begins with it.
        """
        rule = content.rule
        is_silent = content.notification.kind is RuleKind.ABSENT and content.notification.occasion.is_firing
        time = _time_range(content)
        name = content.notification.rule
        # Without a time, the rule stays, because some services refuse an empty body.
        is_rule_said = time and not _has_own_wording(content) and f"{name}: " in said
        return self._captioned(
            [
                ("Silent" if is_silent else "Time", time),
                ("Rule", "" if is_rule_said else name),
                ("Topic", plain(",".join(map(shown_name, rule.topics or ())), NAME_BYTES)),
                ("Labels", format_pairs(rule.labels)),
            ]
        )

    def _group(self, content: NotificationContent) -> list[str]:
        """Return the `name=value` texts that label one alert in a list of several, such as ["host=web-1"].

        They show the values by which the rule groups, except those that the alert's title already has. The environment
        and the release (_DEPLOYMENT) get short names, so `@record(environment)=staging` becomes `environment=staging`.
        These two are left out if they are empty, as they are in many logs.
        """
        in_title = _dimensions_in_title(content)
        texts = []
        for (name, value), text in zip(content.group.items(), super()._group(content), strict=True):
            if name in in_title:
                continue
            if name not in _DEPLOYMENT:
                texts.append(text)
            elif value:
                plain_name = _DEPLOYMENT[name].lower()
                texts.append(text.replace(name, plain_name, 1))
        return texts

    def _row_finding(self, row: daily_digest_rows.DigestRow) -> str:
        """A rare line belongs to the finding above it."""
        return "↳ shortly before" if row.finding == "rare" else row.finding

    def _kind_entry(self, content: NotificationContent) -> str:
        """Return the line that describes one new kind of error in a summary.

        An example is "cart: KeyError: 'total' at cart.py:pay (staging, release 1.5.0)". The environment and the release
        are added only if the group does not name them. A kind that a user had marked as resolved begins with "Back
        again".
        """
        # An error with a stack frame is described by its root cause and that frame. Any other gets the usual short
        # description, and so does a failing HTTP request, which is named as in `GET /cart 500` even if it has a frame.
        text = _error_summary(content)
        frame = new_message_kinds_text.text_of(content.notification, FRAME)
        if frame and not _new_request_kind(content):
            cause = new_message_kinds_text.text_of(content.notification, CAUSE)
            text = f"{cause} at {frame}"
        if group := _group_values(content):
            text = f"{group}: {text}"

        # `plain` truncates the whole line to FACT_BYTES. Shorten the error first, to leave VALUE_BYTES of those for the
        # environment and the release, which a long error would otherwise push off the end.
        if deployment := _environment_and_release(content):
            text = f"{plain(text, FACT_BYTES - VALUE_BYTES)} ({deployment})"
        return plain(f"Back again: {text}" if _marked_before(content) else text, FACT_BYTES, self.escapes)

    def _measure(self, content: NotificationContent) -> str:
        """Return what follows a group's name in a summary: that it has recovered, the rule's title, or its count."""
        if content.notification.occasion is Occasion.RESOLVED:
            return _recovery(content)
        return _entry_title(content) or super()._measure(_without_example_column(content))

    def _samples(self, content: NotificationContent, room: int, said: str = "") -> Iterator[str]:
        """Yield an alert's example lines, truncated so that together they fit into `room` bytes.

        A caption may come first. Each example ends with its most useful fields, as in "payment failed [order_id=17]".
        If all examples have the text that the heading (`said`) has quoted, only the rest of each is shown.
        """
        messages = content.lines[:LINES]

        # A threshold or a table is about many lines, and its few examples do not tell where the others came from. So
        # their origin is stated only as theirs, as in "For example, from shop on web-1:".
        if messages and not content.is_event:
            caption = self._examples_caption(content)
            room -= len(f"{caption}\n".encode())
            yield caption

        described = _described_failures(content) if said else []
        lines = [_example_text(message, content) for message in messages]
        may_be_said = said and content.is_event and len(set(lines)) == 1
        for message, line in zip(messages, lines, strict=True):
            message_bytes = room // len(messages) - len(" []\n")
            pairs = _useful_fields(message, line, content, said, is_described=message in described)
            rest = _unsaid_part(line, message, content, said, is_described=bool(described)) if may_be_said else line

            # The fields may take up to a third of the message's bytes, and the text gets what they leave.
            fields = plain(pairs, min(FIELDS_BYTES, message_bytes // 3), self.escapes)
            text_bytes = min(LINE_BYTES, message_bytes - len(fields.encode()))
            text = plain(rest, text_bytes, self.escapes)
            if text or fields:
                yield f"{text} [{fields}]" if text and fields else text or fields

    def _examples_caption(self, content: NotificationContent) -> str:
        """Return the line above the examples, such as "For example, from shop on web-1 (production):"."""
        services = _example_sources(content, "@service")
        hosts = _example_sources(content, "@host")
        origin = f"{services} on {hosts}" if services and hosts else services or hosts
        if deployment := _environment_and_release(content):
            origin = f"{plain(origin, VALUE_BYTES)} ({deployment})" if origin else deployment

        # When an alert about a silence ends, its examples are the lines that broke the silence.
        lead = "Received again" if content.has_ended else "For example"
        if not origin:
            return f"{lead}:"
        return f"{lead}, from {plain(origin, FACT_BYTES, self.escapes)}:"


def _before_trace(line: str) -> str:
    """A first line without its preamble, and without a trace whose line breaks are escaped."""
    if escaped_trace := escaped_newlines.trace_in(line):
        _, unescaped = escaped_trace
        line = unescaped.strip().partition("\n")[0]
    return without_preamble(line)


def _has_own_wording(content: NotificationContent) -> bool:
    """False if the heading of a single notification begins with its rule, as the wording for pagers does."""
    occasion = content.notification.occasion
    return occasion is Occasion.RESOLVED or (occasion.is_firing and bool(_title_or_new_error(content)))


def _title_or_new_error(content: NotificationContent) -> str:
    """Return the main text of a firing alert's heading: the rule's title, or else the new error that it reports.

    The result is "" if there is neither. It begins with "Back again" if a user had marked the error as resolved.
    """
    text = _title(content) or _new_error_with_source(content)
    if text and _marked_before(content):
        return f"Back again: {text}"
    return text


def _new_error_with_source(content: NotificationContent) -> str:
    """Describe a new kind of error and where it occurred, as in "cart in production: KeyError: 'total'".

    The result is "" if the notification does not report a new kind of error.
    """
    if not content.notification.new_kinds:
        return ""
    error = _error_summary(content)
    if not error:
        return ""

    dimension = _source_dimension(content)
    source = content.group.get(dimension) or _example_sources(content, dimension)
    if not source:
        return error
    return f"{plain(source, NAME_BYTES)}{_environment_suffix(content)}: {error}"


def _source_dimension(content: NotificationContent) -> str:
    """The error of a failed systemd unit names the unit already, so it needs the host instead of the service."""
    return "@host" if unit_failure_text.failed_unit(content.notification) else "@service"


def _example_text(message: Message, content: NotificationContent) -> str:
    """Reduce an example message to what matters: a stack trace becomes its cause, and a logger's prefix is removed."""
    if request := failure_details.bare_request(message):
        return request
    line = without_trace(message, _before_trace)
    line = postgresql_error_details.with_inline_details(line)
    line = without_preamble(line)

    # The text of a Sentry event, which follows its exception in parentheses, is usually that exception again.
    fields = fields_of(message.fields)
    if cause := root_cause(message.msg, fields):
        line = line.removesuffix(f" ({cause.line})")

    # A JSON line may be truncated before its error appears, so put the error in front unless it comes early.
    is_json = line.startswith("{")
    if is_json and _error_summary(content):
        error = error_line(message)
        if is_error(message) and not error.startswith("{") and _is_parsed(line, error, fields):
            return error
        if error not in line[:ERROR_BYTES]:
            return f"{error}{rendering.SEPARATOR}{line}"
    return line


def _is_parsed(json_line: str, error: str, fields: failure_details.Fields) -> bool:
    """Check whether a JSON line says no more than its `error` and the `fields` of its message, which follow that."""

    def is_shown(name: str, value: object) -> bool:
        is_field = any(field == name or field.startswith(f"{name}.") for field in fields)
        return is_field or bool(_FAILURE_NOISE.fullmatch(name)) or str(value) in error

    members = fields_of(json_line)
    return bool(members) and all(is_shown(name, value) for name, value in members.items())


def _unsaid_part(line: str, message: Message, content: NotificationContent, said: str, *, is_described: bool) -> str:
    """Return what the text of an example adds to the heading, which may be nothing.

    Of "KeyError: 'vat' at cart.py:total (Checkout failed)", that is usually "Checkout failed". `is_described` says that
    the facts name the message's frame.
    """
    cause = root_cause(message.msg, fields_of(message.fields))
    if cause and cause.line and line.startswith(cause.summary):
        is_said = cause.summary in said or (is_described and cause.line in said)
        return line.removeprefix(cause.summary).removeprefix(" (").removesuffix(")") if is_said else line

    error = _error_summary(content)
    text = line.removeprefix(f"{content.group.get('@service')}: ")
    # `error_line` may have added a cause to the text.
    is_quoted = error == text or error.startswith(f"{text}: ")
    return "" if is_quoted and error in said else line


def _described_failures(content: NotificationContent) -> list[Message]:
    """Return the examples whose code, request and user the facts give: the first, if it is an error, and its repeats.

    The lines of a threshold may be of many different errors, so none of them is described.
    """
    messages = content.lines[:LINES]
    if not (content.is_event and messages):
        return []
    first = messages[0]
    if not (is_error(first) or root_cause(first.msg, fields_of(first.fields))):
        return []
    text = _example_text(first, content)
    return [message for message in messages if _example_text(message, content) == text]


def _title(content: NotificationContent) -> str:
    """Return the rule's title with its placeholders filled in; "" if it has none, or if a value is missing.

    For example, `{@service}: {rate:%} of requests fail` becomes "shop: 5.3% of requests fail".
    """
    notification = content.notification
    rule = content.rule
    template = title_templates.template_of(rule)
    if not template:
        return ""

    # The title fits a notification of the rule's own kind. Another kind usually means that the rule was edited after
    # it fired. But a status rule reports events, such as a host that joins, under another kind, and its title fits.
    is_of_same_kind = notification.shown_kind is rule.kind
    is_cluster_event = rule.watches_status and content.is_event
    title_fits = is_of_same_kind or is_cluster_event
    if not title_fits:
        return ""

    cells: dict[str, title_templates.Cell] = {**content.group}
    if rule.kind is RuleKind.COMPUTED:
        cells |= notification.values
    cells |= _title_values_from_lines(content, template)

    values = {name: plain(cell, VALUE_BYTES) if isinstance(cell, str) else cell for name, cell in cells.items()}
    return title_templates.filled(template, values | _built_in_title_values(content))


def _title_values_from_lines(content: NotificationContent, template: str) -> dict[str, title_templates.Cell]:
    """Fill in those placeholders of a title whose values come from the alert's example lines.

    If `template` has `{@record(release)}`, and the lines are from two releases, the result is
    `{"@record(release)": "1.4.0, 1.5.0"}`. The value is None if no line has one.
    """
    if not content.lines:
        return {}
    line_fields = [fields_of(line.fields) for line in content.lines[:LINES]]
    values: dict[str, title_templates.Cell] = {}
    used_names = title_templates.placeholders(template)
    available_names = title_templates.names_from_lines(content.rule)
    for name in used_names.intersection(available_names):
        distinct_values = dict.fromkeys(derived_record_values.value_of(name, fields) for fields in line_fields)
        values[name] = ", ".join(value for value in distinct_values if value) or None
    return values


def _built_in_title_values(content: NotificationContent) -> dict[str, title_templates.Cell]:
    """Return the values for the built-in placeholders of a title, such as {"count": 12, "duration": "5 min"}.

    Only the placeholders that this kind of rule supports are included. Those whose value is 0 or "" are left out, which
    makes `_title` drop a title that needs them instead of writing "0 errors".
    """
    notification = content.notification
    rule = content.rule
    is_firing = notification.occasion.is_firing

    # {duration} is normally the rule's time window. A rule without a window uses the longer of two times: the silence
    # after which it fires, and how long the alert has lasted.
    duration_ms = rule.window_ms or max(rule.absent_ms, notification.lasted_ms)
    if is_firing and rule.kind is not RuleKind.COMPUTED:
        # The notification may cover more time than that, such as several windows in a row.
        duration_ms = max(duration_ms, notification.to_ms - notification.from_ms)
    built_in: dict[str, title_templates.Cell] = {
        "count": notification.count if is_firing else 0,
        "error": _error_summary(content),
        "changes": _changes(content),
        "duration": _duration(duration_ms),
    }
    allowed_names = title_templates.built_in_names(rule)
    values = {name: built_in[name] for name in allowed_names if built_in.get(name)}

    # Only {in_environment} may be empty, because a title also reads well without " in production".
    if title_templates.IN_ENVIRONMENT in allowed_names:
        values[title_templates.IN_ENVIRONMENT] = _environment_suffix(content)
    return values


def _entry_title(content: NotificationContent) -> str:
    """Return the rule's title for one entry in a list of several alerts, or "" if that alert is not firing.

    The title is filled in without the example lines. The sender decides how many entries fit into one message before it
    reads those lines, so they must not make an entry longer.
    """
    return _title(content._replace(lines=())) if content.notification.occasion.is_firing else ""


def _dimensions_in_title(content: NotificationContent) -> set[str]:
    """Return the names of the grouping fields whose values an alert's title already shows, so nobody repeats them.

    For the group `{"@service": "shop", "@host": "web-1"}` and the title `{@service} is down`, that is `{"@service"}`. A
    value does not count if truncating the title has cut it off.
    """
    title = plain(_entry_title(content), FACT_BYTES)
    names = _names_in_title(content)
    return {name for name, value in content.group.items() if name in names and value and value in title}


def _names_in_title(content: NotificationContent) -> set[str]:
    """Return the names of the values that the rule's title has placeholders for."""
    names = set(title_templates.placeholders(title_templates.template_of(content.rule)))
    # {in_environment} becomes a text such as " in production", so it shows the environment too.
    if title_templates.IN_ENVIRONMENT in names:
        names.add(ENVIRONMENT)
    return names


def _environment_suffix(content: NotificationContent) -> str:
    """Return a text such as " in production" for a heading, or "" if the environment is unknown.

    The environment comes from the alert's group. If that has none, it comes from the example lines, but only if the
    alert reports a new kind of message, or if the examples are all the lines that it reports.
    """
    environment = content.group.get(ENVIRONMENT)
    notification = content.notification
    # Otherwise the examples are only a sample, and the remaining lines may be from another environment.
    shows_every_match = content.is_event and notification.count <= len(content.lines)
    if not environment and (notification.new_kinds or shows_every_match):
        environment = _values_in_examples(content, ENVIRONMENT)
    return f" in {plain(environment, NAME_BYTES)}" if environment else ""


def _error_summary(content: NotificationContent) -> str:
    """Return a short description of the error that a notification is about, or "" if it is about none.

    In order of preference, that is a failing request, a failed systemd unit, an exception, the first example line, or
    the pattern of a new kind.
    """
    notification = content.notification

    # An alert that has ended, a silence and a computed value are about no particular error.
    if not notification.occasion.is_firing or notification.kind in (RuleKind.ABSENT, RuleKind.COMPUTED):
        return ""
    if request := _new_request_kind(content):
        error = request
    elif unit := unit_failure_text.failed_unit(content.notification):
        error = _unit_error(unit, content)
    elif new_message_kinds_text.text_of(notification, ERROR_KIND):  # The kind is an exception, so show its root cause.
        error = new_message_kinds_text.text_of(notification, CAUSE)
    elif content.lines:
        error = failure_details.bare_request(content.lines[0]) or error_line(content.lines[0], headline_of)
    else:
        error = headline_of(new_message_kinds_text.entry(notification))
    if service := content.group.get("@service"):  # The heading names the service, so do not repeat it.
        error = error.removeprefix(f"{service}: ")
    return plain(error, HEADING_ERROR_BYTES)


def _unit_error(unit: str, content: NotificationContent) -> str:
    """Describe the failure of a systemd unit in as much detail as is known, such as "backup failed (exit-code)"."""
    if crash := _crash(content):
        return f"{unit} {crash.summary}"
    result = fields_of(content.lines[0].fields).get("UNIT_RESULT") if content.lines else None
    return f"{unit} failed ({result})" if result else f"{unit} failed"


def _new_request_kind(content: NotificationContent) -> str:
    """Return the failing HTTP request that a notification reports as new, such as `GET /cart 500`, or else ""."""
    kind = new_message_kinds_text.text_of(content.notification, RECORD_KIND)
    # `request_of` parses only internal keys, so `exact` first adds their prefix to the displayed kind.
    kind_id = classify_record.exact(kind)
    request = classify_record.request_of(kind_id)
    return request.kind if request else ""


def _crash(content: NotificationContent) -> unit_failure_text.UnitCrash | None:
    return unit_failure_text.described(content.lines[0], content.unit_lines) if content.lines else None


def _changes(content: NotificationContent) -> str:
    """Summarise a digest in one line: its first change, and the number of the others."""
    count = content.notification.count
    rows = daily_digest_rows.rows_of(content.notification) if content.notification.is_digest else []
    if not rows:
        return counted(count, "change")
    first = rows[0]
    subject = plain(f"[{first.service}] {first.title}" if first.service else first.title, ERROR_BYTES)
    text = f"{subject} ({first.summary})"
    return f"{text}, and {count - 1:,} more" if count > 1 else text


def _group_values(content: NotificationContent) -> str:
    return ", ".join(plain(value, VALUE_BYTES) for value in content.notification.group if value)


def _recovery(content: NotificationContent) -> str:
    lasted_ms = content.notification.lasted_ms
    return f"back to normal after {_duration(lasted_ms)}" if lasted_ms else "back to normal"


def _marked_before(content: NotificationContent) -> str:
    """Say how a kind that is back was hidden, such as "after it was resolved on 2026-05-04"; "" for any other."""
    if content.notification.new_kinds:
        for name, words in ((RESOLVED_AT, "after it was resolved"), (IGNORED_AT, "in a surge after it was ignored")):
            if time := new_message_kinds_text.text_of(content.notification, name):
                return f"{words} on {time[: len('YYYY-MM-DD')]}"
    return ""


def _facts(content: NotificationContent, said: str) -> list[tuple[str, str]]:
    """Return the facts at the top of an alert's body, such as [("Service", "cart"), ("Lines", "12")].

    They say where the problem occurred and for whom, and add the details that the heading `said` lacks.
    """
    notification = _without_example_column(content).notification
    if content.rule.watches_status and not content.has_ended:
        return rendering.problem_facts(notification)

    facts = [*_failure_facts(content, said), *_places(content, said)]
    failed_unit = unit_failure_text.failed_unit(content.notification)
    title = _title(content)

    # Numbers that the title already shows are not repeated.
    names_in_title = _names_in_title(content) if title else set()

    if content.has_ended:
        facts += _announced_facts(content.announced) if content.announced else [("Was", title)]
        if notification.kind is RuleKind.ABOVE and notification.count:
            facts.append(("While it lasted", counted(notification.count, "line")))
    elif failed_unit:
        facts += _failed_unit_facts(content)
    elif notification.new_kinds:
        facts += _new_kind_facts(content)
    elif notification.values:
        other_values = [(name, value) for name, value in notification.values if name not in names_in_title]
        facts.append(("Values", format_pairs(other_values)))
    elif title and notification.count and "count" not in names_in_title:
        facts.append(("Lines", f"{notification.count:,}"))

    # The notification refers to example lines, but they were erased or could not be read in time.
    if notification.ids and not content.lines:
        facts.append(("Examples", "not available"))
    return facts


def _failure_facts(content: NotificationContent, said: str) -> list[tuple[str, str]]:
    """Return the (caption, text) pairs about the error in the heading: its line of code, its request and its users."""
    messages = _described_failures(content)
    if unit_failure_text.failed_unit(content.notification) or not (messages or content.notification.new_kinds):
        return []
    code = failure_details.line_of_code(messages[0]) if messages else ""
    frame = "" if code else _frame(content)

    line_fields = [fields_of(message.fields) for message in messages]
    requests = dict.fromkeys(failure_details.request_of(fields)[0] for fields in line_fields)
    users = dict.fromkeys(failure_details.user_of(fields)[0] for fields in line_fields)
    # A bare request is the text of its example, so the heading or the example shows it.
    request = "" if messages and failure_details.bare_request(messages[0]) else ", ".join(filter(None, requests))
    user = plain(", ".join(filter(None, users)), VALUE_BYTES)
    if user and content.notification.count > len(content.lines[:LINES]):
        user += _FROM_SAMPLE
    return [
        ("Code", code),
        ("Frame", "" if f" at {frame}" in said else frame),
        ("Request" if " " in request else "URL", request),
        ("User", user),
    ]


def _failed_unit_facts(content: NotificationContent) -> list[tuple[str, str]]:
    """Return the (caption, text) pairs that an alert shows about a failed systemd unit, such as its restart counter.

    Unlike `_new_kind_facts`, this does not say "seen 3 times, and it is new". The unit may have failed before, and one
    failure may log several lines.
    """
    crash = _crash(content)
    facts = list(crash.facts) if crash else []
    # The rule reports this unit again only after `new_ms` without a failure. Say so, or readers would take the lack of
    # further alerts for a recovery.
    if quiet_ms := content.rule.new_ms:
        facts.append(("Further failures", f"not reported until it has had none for {_duration(quiet_ms)}"))
    return facts


def _new_kind_facts(content: NotificationContent) -> list[tuple[str, str]]:
    """Return the (caption, text) pairs about a new or returned kind of message: its count and its history."""
    count = content.notification.occurrences or content.notification.count
    times = "once" if count == 1 else f"{count:,} times"
    history = _marked_before(content) or "and it is new"
    return [("Seen", f"{times} so far, {history}")]


def _announced_facts(announced: NotificationContent) -> list[tuple[str, str]]:
    """Return the (caption, text) pairs with which a resolution recalls where and how bad the problem was.

    `announced` is the last notification that told the destination that the group fires. The hosts of its example lines
    are named unless the group is that host.
    """
    hosts = _example_sources(announced, "@host")
    facts = []
    if hosts and hosts not in announced.notification.group:
        facts.append(("Host", f"{plain(hosts, VALUE_BYTES)} (in the reported lines)"))
    values = format_pairs(_without_example_column(announced).notification.values)
    return [*facts, ("Was, when reported", _title(announced) or values or _error_summary(announced))]


def _places(content: NotificationContent, said: str) -> list[tuple[str, str]]:
    """Return the (caption, text) pairs that say where it happened, such as [("Service", "cart"), ("Host", "web-1")].

    They come from the values by which the rule groups its alerts. An alert about single matches or a new kind of error
    (`is_event`) also takes the service, host, environment and release from its example lines. Other alerts are about
    too many lines for a few examples to be representative. Those that the heading `said` names are left out.
    """
    notification = content.notification
    places: dict[str, str] = {}
    if content.is_event:
        places |= {name: _example_sources(content, name) for name in _SOURCES}
        places |= {name: _values_in_examples(content, name) for name in _DEPLOYMENT}

    for name, value in content.group.items():
        repeats_service_or_host = bool(value) and value in (places.get("@service"), places.get("@host"))
        if name in _DEPLOYMENT:  # Many logs have no environment or release, so "(none)" would only be noise.
            places[name] = value or ""
        elif not repeats_service_or_host:
            places[name] = "(none)" if value is None else value

    # A value that comes only from the examples may not hold for the other matches, so say that.
    if notification.count > len(content.lines):
        for name in ("@host", *_DEPLOYMENT):
            place = places.get(name)
            if place and place not in notification.group:
                places[name] += _FROM_SAMPLE

    # A failed unit is reported in systemd's lines, but the service that matters is the unit.
    if unit := unit_failure_text.failed_unit(content.notification):
        places["@service"] = unit
    captions = _SOURCES | _DEPLOYMENT
    return [
        (captions.get(name) or plain(name, NAME_BYTES), plain(text, VALUE_BYTES))
        for name, text in places.items()
        if not _is_place_said(name, text, content, said)
    ]


def _is_place_said(name: str, value: str, content: NotificationContent, said: str) -> bool:
    """Check whether the heading names a place, as "shop in production: KeyError" and "disk (host=web-1)" do."""
    if not _has_own_wording(content):
        return re.search(rf"[( ]{re.escape(name)}={re.escape(value)}[,) ]", said) is not None
    # The value alone is not enough, because a word of the error or a count may equal it by chance.
    is_visible = re.search(rf"(?<!\S){re.escape(value)}[:, ]", said) is not None
    return is_visible and name in _places_in_heading(content)


def _places_in_heading(content: NotificationContent) -> set[str]:
    """Return the dimensions that the heading of a recovery, a title or a new error names, if it knows their values."""
    if content.notification.occasion is Occasion.RESOLVED:
        # That heading lists bare values, so any other dimension may need its caption to make sense.
        return content.group.keys() & (_SOURCES | _DEPLOYMENT)
    if _title(content):
        return _names_in_title(content)
    return {_source_dimension(content), ENVIRONMENT}


def _frame(content: NotificationContent) -> str:
    """Return where an error was raised, such as "cart.py:pay", or "" if that is unknown.

    The frame comes from the stack trace of the first example line, or else from the notification.
    """
    cause = None
    if content.lines:
        example = content.lines[0]
        cause = root_cause(example.msg, fields_of(example.fields))
    if cause and not cause.in_library:
        return cause.frame

    # For a failing HTTP request, any other frame could mislead, because a library may merely have logged the request.
    if _new_request_kind(content):
        return ""
    if cause:
        return f"{cause.frame} (library)"
    return new_message_kinds_text.text_of(content.notification, FRAME)


def _example_sources(content: NotificationContent, dimension: str) -> str:
    """Return the distinct services or hosts of the example lines, as in "web-1, web-2".

    `dimension` is "@service" or "@host".
    """
    subject = service_and_host.SUBJECTS[dimension]
    line_sources = (
        service_and_host.source_of(subject, line.msg, fields_of(line.fields)) for line in content.lines[:LINES]
    )
    return ", ".join(dict.fromkeys(name for source in line_sources for name in source.values()))


def _values_in_examples(content: NotificationContent, dimension: str) -> str:
    """List the distinct values that the example lines have for `dimension`, which is ENVIRONMENT or RELEASE.

    An example is "staging, production". The result is "" if no line has such a value.
    """
    values = (derived_record_values.value_of(dimension, fields_of(line.fields)) for line in content.lines[:LINES])
    return ", ".join(dict.fromkeys(filter(None, values)))


def _environment_and_release(content: NotificationContent) -> str:
    """Describe the environment and the release of the example lines, as in "staging, release 1.5.0".

    If the alert is grouped by one of the two, that one is left out, because the alert shows its group's values anyway.
    """
    environment = "" if ENVIRONMENT in content.group else _values_in_examples(content, ENVIRONMENT)
    release = "" if RELEASE in content.group else _values_in_examples(content, RELEASE)
    parts = [plain(environment, NAME_BYTES), f"release {plain(release, NAME_BYTES)}" if release else ""]
    return ", ".join(filter(None, parts))


def _useful_fields(message: Message, line: str, content: NotificationContent, said: str, *, is_described: bool) -> str:
    """Return the fields worth showing after an example line in an alert, as `name=value` pairs.

    `line` is the text of `message` as the alert shows it. A field such as `order_id=17` is kept. Left out are routine
    fields, such as a logger's `pid`, and those whose value the reader can already see in the line or above it.
    `said` is the heading, and `is_described` says that the facts name the message's request and user.
    """
    notification = content.notification
    failed_unit_or_container = unit_failure_text.failed_unit(notification)
    is_systemd_unit = unit_failure_text.is_about_systemd_unit(notification)
    if failed_unit_or_container and not is_systemd_unit:
        return ""  # The heading has already put the fields of a failed container into words.

    # The reader sees the start of the line, whose end may be truncated. The service, host, environment and release are
    # shown above it.
    start_of_line = line[: LINE_BYTES // 2]
    shown_sources = (_example_sources(content, "@service"), _example_sources(content, "@host"))
    line_fields = fields_of(message.fields)
    names_above = {
        *derived_record_values.source_of(ENVIRONMENT, line_fields),
        *derived_record_values.source_of(RELEASE, line_fields),
    }
    _, user_fields = failure_details.user_of(line_fields)
    _, request_fields = failure_details.request_of(line_fields)
    if is_described:
        names_above |= user_fields
    if is_described or failure_details.bare_request(message):
        names_above |= request_fields
    is_failure = is_described or is_error(message)
    is_sentry_event = sentry_events.is_event(line_fields)
    cause = root_cause(message.msg, line_fields)
    has_trace = bool(cause and cause.frame)  # Then `line` has the exception.
    names_in_query = set(re.findall(r"[\w.@-]+", content.rule.query))
    names_in_query.discard("level")  # Nearly every rule for errors has it.
    words_in_line = start_of_line.split()

    fields = []
    for name, text in rendering.main_fields(message, content):
        # A very short value, such as "1", may be in the line by chance. `main_fields` ends a truncated one with "…".
        is_in_line = len(text) >= DISTINCT_CHARACTERS and text.removesuffix("…") in start_of_line
        is_in_line = is_in_line or f"{name}={text}" in words_in_line
        # Even a logger's field is of interest if the rule's query mentions it.
        is_routine = is_bookkeeping(name, text) or (_LOGGER_FIELDS.fullmatch(name) and name not in content.rule.query)
        # An SDK adds dozens of fields to an event, which the page of its error shows.
        is_of_sdk = is_sentry_event and name.startswith(sentry_fields.PREFIX) and name not in user_fields
        is_usual = _FAILURE_NOISE.fullmatch(name) or (request_fields and _REQUEST_NOISE.fullmatch(name))
        is_usual_for_failure = is_failure and is_usual and text.lower() not in _FATAL
        is_noise = (is_of_sdk or is_usual_for_failure) and name not in names_in_query
        is_quoted_exception = name in _EXCEPTION_FIELDS and (has_trace or text.removesuffix("…") in said)
        is_shown_above = text in shown_sources or name in names_above
        if not (is_routine or is_noise or is_in_line or is_quoted_exception or is_shown_above):
            fields.append((name, text))
    return format_pairs(fields)


def _without_example_column(content: NotificationContent) -> NotificationContent:
    values = tuple(pair for pair in content.notification.values if pair[0] != EXAMPLE_COLUMN)
    return content._replace(notification=replace(content.notification, values=values))


def _time_range(content: NotificationContent) -> str:
    """Format the time range of a notification for people, in UTC, or return "" if it has none."""
    notification = content.notification
    if not notification.to_ms:
        return ""
    from_ms = notification.from_ms
    if notification.lasted_ms and notification.kind is not RuleKind.ABSENT:
        # A resolution spans whole windows, and the first began before the rule fired. Show only the time of firing.
        from_ms = notification.to_ms - notification.lasted_ms
    start = datetime.fromtimestamp(from_ms // 1_000, UTC)
    end = datetime.fromtimestamp(notification.to_ms // 1_000, UTC)

    is_about_silence = notification.kind is RuleKind.ABSENT
    is_ongoing = notification.occasion.is_firing and not notification.is_over
    if is_about_silence and is_ongoing:
        return f"since {start:%F %T} UTC"
    if start == end:
        return f"{start:%F %T} UTC"
    if start.date() == end.date():
        return f"{start:%F %T} to {end:%T} UTC"
    return f"{start:%F %T} to {end:%F %T} UTC"


def _duration(duration_ms: int) -> str:
    """A duration in the largest unit of which it has at least two, such as "12 min" or "26 h"."""
    seconds = max(duration_ms / 1_000, 1)
    unit_s, unit = next((pair for pair in _UNITS if seconds >= 2 * pair[0] or seconds == pair[0]), _UNITS[-1])
    return f"{seconds / unit_s:.0f} {unit}"
