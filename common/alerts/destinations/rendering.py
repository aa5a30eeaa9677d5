"""Renders an alert notification, or a *summary* of several, as a title and a plain-text body of limited size.

Webhooks and pagers get this wording, so it must stay stable. `chat_and_mail_text` builds on it for human readers.
Anybody who can write a log line chooses its text, its fields and its group values, so all of them go through `plain`.
"""

import itertools
import re
import unicodedata
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime

import msgspec

from common import ids
from common.alerts import daily_digest_rows
from common.alerts.destinations import new_message_kinds_text
from common.alerts.destinations.notification_content import Contents, NotificationContent, combined, missing_nodes
from common.alerts.notifications import CAUSE, LINES, PATTERN, PROBLEM, Notification, Occasion
from common.alerts.rules import RuleKind
from common.error_tracking.extract_error_headline import error_line, without_trace
from common.incomplete_log import why_incomplete
from common.protocol.log_message import Message
from common.query.records import service_and_host
from common.query.records.original_number_spellings import as_sent
from common.text import times
from common.text.plurals import counted
from common.topics import shown_name

# In bytes of UTF-8
TITLE_BYTES = 250
ERROR_BYTES = 100  # The limit on the error in a headline.
PREVIEW_BYTES = 120  # about what a phone shows of a body
LINE_BYTES = 400
FIELDS_BYTES = 200  # The limit on the fields beside a line.
FACT_BYTES = 300  # The limit on the query, on the labels, and on the computed values.
VALUE_BYTES = 120  # The limit on a group value.
NAME_BYTES = 60  # The limit on a dimension, on the list of topics, and on the value of a field.
NOTE_BYTES = 700  # The limit on the note on an error. The longest one fits with its author, if it is in ASCII.
WARNING_BYTES = 400  # The limit on the reason why the log may be incomplete.
SAMPLES_BYTES = 1_000  # what a summary leaves for its lines and their ids, at least

SEPARATOR = " \N{MIDDLE DOT} "  # between links

_MAIN_FIELDS = {"level", "status", "error", *itertools.chain(*service_and_host.FIELDS.values())}
_INDENTED_LINE = re.compile(rb"\\n(?:  |\\t)")  # in the JSON of a field with a stack trace
_STATES = {
    Occasion.FIRING: "firing",
    Occasion.REMINDER: "still firing",
    Occasion.RESOLVED: "resolved",
    Occasion.UNWATCHED: "no longer watched",
    Occasion.RESTORED: "restored from a backup; your open alerts may be outdated, so compare them with those that fire",
    Occasion.TEST: "test notification",
}
_UNPRINTABLE = ("Cc", "Cf", "Cs", "Zl", "Zp")  # control characters, invisible ones such as bidi marks, and line ends
_JOINERS = "\u200c\u200d"  # are invisible, but emoji and some scripts need them
_UNITS = ((86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s"), (1, "ms"))


@dataclass(frozen=True)
class Layout:
    """Writes the body of a message for a service.

    Attributes:
        limit: the most bytes. The default leaves room for a title within the 4,096 of ntfy, Telegram and Discord.
        escapes: replacements for the characters that the service would interpret.
    """

    limit: int = 3_800
    escapes: Mapping[str, str] = field(default_factory=dict)

    def body(self, contents: Contents) -> str:
        """Return the body of a message. If the log may have been incomplete, it says that before anything else."""
        warning = self._warning(contents)
        return warning + replace(self, limit=self.limit - len(warning.encode()))._paragraphs(contents)

    def _warning(self, contents: Contents) -> str:
        nodes = missing_nodes(contents)
        return f"Warning: {plain(why_incomplete(nodes), WARNING_BYTES, self.escapes)}.\n\n" if nodes else ""

    def _paragraphs(self, contents: Contents) -> str:
        """Return up to four paragraphs: the computed values, the lines, the groups of a summary, and the metadata.

        A phone shows only the start, so what went wrong comes first. The lines get the room that the rest leaves.
        """
        whole = combined(contents)
        if whole.notification.new_kinds:
            return self._new_kinds(contents)
        if whole.notification.is_digest:
            return self._digest(whole)
        values = plain(format_pairs(whole.notification.values), FACT_BYTES, self.escapes)
        if whole.rule.watches_status:
            values = self._captioned(problem_facts(whole.notification))
        entries = "\n".join(self._summary_lines(contents)) if len(contents) > 1 else ""
        metadata = self._metadata(whole)
        room = self.limit - sum(len(f"{paragraph}\n\n".encode()) for paragraph in (values, entries, metadata))
        lines = "\n".join(self._samples(whole, room))
        return "\n\n".join(filter(None, (values, lines, entries, metadata)))

    def fitting(self, contents: Contents) -> int:
        """Count the leading notifications that fit into the body of one summary."""
        room = self.limit - SAMPLES_BYTES - len(f"{self._warning(contents)}{self._metadata(contents[0])}".encode())
        return count_within(room, (len(entry.encode()) + 1 for entry in self._summary_lines(contents)))

    def _captioned(self, facts: list[tuple[str, str]]) -> str:
        return "\n".join(plain(f"{caption}: {text}", FACT_BYTES, self.escapes) for caption, text in facts if text)

    def _digest(self, content: NotificationContent) -> str:
        """Write the body of a daily digest: numbered changes, notes and metadata.

        The changes share the available bytes equally, and each is truncated to its share.
        """
        notification = content.notification
        zone_name = content.rule.tz or "UTC"  # The rule may have got another condition since.
        zone = times.zone_of(zone_name)
        notes = "\n".join(plain(note, FACT_BYTES, self.escapes) for note in daily_digest_rows.notes_of(notification))
        metadata = f"Zone: {zone_name}\n{self._metadata(content)}"
        room_bytes = self.limit - len(f"{notes}{metadata}".encode()) - NAME_BYTES  # These stay free for "and 5 more".

        rows = daily_digest_rows.rows_of(notification)
        lines = []
        for number, row in enumerate(rows, 1):
            # A line reads "1. Mon 08:00 FINDING: [service] title (summary)". The summary gets at most half of its
            # share.
            share = min(room_bytes // len(rows) - len("\n"), LINE_BYTES)
            began = datetime.fromisoformat(row.began).astimezone(zone)
            start = f"{number}. {began:%a %H:%M} {self._row_finding(row)}: "
            end = f" ({plain(row.summary, share // 2, self.escapes)})"
            subject = f"[{plain(row.service, NAME_BYTES)}] {row.title}" if row.service else row.title
            lines.append(start + plain(subject, share - len(f"{start}{end}".encode()), self.escapes) + end)

        # `count` includes the less important changes, and those whose rows were erased.
        if unlisted := notification.count - len(rows):
            lines.append(f"and {unlisted:,} more" if rows else "Open the changes to see them.")
        return "\n\n".join(filter(None, ("\n".join(lines), notes, metadata)))

    def _row_finding(self, row: daily_digest_rows.DigestRow) -> str:
        return row.finding

    def _new_kinds(self, contents: Contents) -> str:
        """Write the body for new kinds of messages: the details of a single kind, or a list of as many as fit."""
        whole = combined(contents)
        metadata = self._metadata(whole)
        room_bytes = self.limit - len(f"\n\n{metadata}".encode())

        # A kind is only counted, and not named, if there were too many or its texts were erased.
        named = [content for content in contents if new_message_kinds_text.entry(content.notification)]
        if len(contents) == 1 or not named:
            # The details come last, but get their room first. Example lines fill the rest.
            details = self._kind_details(whole)
            room_bytes -= sum(len(f"{line}\n".encode()) for line in details)
            lines = [*self._samples(whole, room_bytes), *details]
        else:
            entries = []
            for content in named:
                note = self._note(content, FACT_BYTES)
                entries.append(self._kind_entry(content) + (f"{SEPARATOR}Note: {note}" if note else ""))
            sizes = (len(f"{entry}\n".encode()) for entry in entries)
            lines = entries[: count_within(room_bytes - NAME_BYTES, sizes)]  # NAME_BYTES stay free for "and 5 more"
            unlisted = whole.notification.new_kinds - len(lines)
            if unlisted:
                lines.append(f"and {unlisted:,} more")
        paragraphs = ("\n".join(lines), metadata)
        return "\n\n".join(paragraph for paragraph in paragraphs if paragraph)

    def _kind_details(self, content: NotificationContent) -> list[str]:
        """Return the "Cause:" and "Pattern:" lines of a new kind, or none if its first example shows the cause."""
        cause = new_message_kinds_text.text_of(content.notification, CAUSE)
        pattern = new_message_kinds_text.text_of(content.notification, PATTERN)
        if cause and content.lines and cause in without_trace(content.lines[0]):
            return []
        details = (("Cause", cause), ("Pattern", pattern))
        return [f"{caption}: {plain(text, FACT_BYTES, self.escapes)}" for caption, text in details if text]

    def _kind_entry(self, content: NotificationContent) -> str:
        text = plain(new_message_kinds_text.entry(content.notification), FACT_BYTES, self.escapes)
        return f"{text} [{' '.join(self._group(content))}]" if content.group else text

    def _summary_lines(self, contents: Contents) -> Iterator[str]:
        """Yield a line for each notification of a summary, with a heading such as "Firing:" where the state changes."""
        previous = ""
        for content in contents:
            notification, state = content.notification, _STATES[content.notification.occasion]
            if notification.kind == RuleKind.ABSENT and notification.occasion.is_firing:
                # For a silence, "No match for 5m:" says more than "Firing:".
                state = _event(content)
            heading = f"{state.capitalize()}:\n" if state != previous else ""
            group = " ".join(self._group(content))
            measure = plain(self._measure(content), FACT_BYTES, self.escapes)
            yield heading + (": ".join(filter(None, (group, measure))) or notification.rule)
            previous = state

    def _note(self, content: NotificationContent, limit: int) -> str:
        """Return the newest note on a notification's error, such as "mine (user ada)", or "" if it has none."""
        if not content.error_notes:
            return ""
        note = content.error_notes[0]
        author = f" ({plain(without_mentions(note.author), NAME_BYTES, self.escapes)})" if note.author else ""
        return plain(without_mentions(note.text), limit - len(author.encode()), self.escapes) + author

    def _measure(self, content: NotificationContent) -> str:
        return _values_or_count(content)

    def _group(self, content: NotificationContent) -> list[str]:
        return [
            f"{plain(name, NAME_BYTES, self.escapes)}={plain(_format_value(value), VALUE_BYTES, self.escapes)}"
            for name, value in content.group.items()
        ]

    def _metadata(self, content: NotificationContent) -> str:
        """The last paragraph of a body: a "Caption: value" line each for the group, the time, the query and so on."""
        notification, rule = content.notification, content.rule
        query = plain(re.sub(r"\s*\n\s*", " ", rule.query), FACT_BYTES, self.escapes) or "*"
        metadata = [
            *(("Group", pair) for pair in self._group(content)),
            ("Time", _time_range(notification)),
            ("Query", "" if rule.watches_status else query),
            ("Topic", plain(",".join(map(shown_name, rule.topics or ())), NAME_BYTES)),
            ("Labels", plain(format_pairs(rule.labels), FACT_BYTES, self.escapes)),
            ("Note", self._note(content, NOTE_BYTES)),
            ("Messages", ", ".join(_message_ids(content))),
            ("Notification", notification.id),
        ]
        return "\n".join(f"{caption}: {text}" for caption, text in metadata if text)

    def _samples(self, content: NotificationContent, room: int) -> Iterator[str]:
        """Yield a line for each example message, with the start of its text and its main fields, in `room` bytes.

        If the error of the first message is not visible at its start, as in JSON, the error is yielded first.
        """
        messages = content.lines[:LINES]
        error = _error(content)
        if error and error.removesuffix("…") not in plain(without_trace(messages[0]), PREVIEW_BYTES):
            error = plain(error, ERROR_BYTES, self.escapes)
            room -= len(f"{error}\n".encode())
            yield error
        for message in messages:
            # Each message gets an equal share of the `room` bytes, and its fields at most a third of that.
            share = room // len(messages) - len(" []\n")
            fields = plain(format_pairs(main_fields(message, content)), min(FIELDS_BYTES, share // 3), self.escapes)
            text = plain(without_trace(message), min(LINE_BYTES, share - len(fields.encode())), self.escapes)
            yield f"{text} [{fields}]" if fields else text


def title(contents: Contents) -> str:
    """One printable line with the severity, the rule, what has happened, and the group. The body follows it."""
    rule, event, group = _title_parts(contents)
    return header(f"{rule}: {event} ({group})" if group else f"{rule}: {event}")


def headline(contents: Contents, error: str = "") -> str:
    """Return the title with an error in it, for places where people see only one line.

    `error` defaults to the error of the first example line.
    """
    whole = combined(contents)
    rule, event, group = _title_parts(contents)
    error = error or _error(whole)
    details = []
    if error and event:  # the error takes the place of the event, which moves into the parentheses
        details.append(event)
    if group:
        details.append(group)
    if len(contents) == 1 and whole.is_past_burst:
        details.append("already over")
    text = f"{rule}: {error or event}"
    if details:
        text += f" ({', '.join(details)})"
    return header(text)


def count_within(room: int, sizes: Iterable[int]) -> int:
    """Count the leading sizes whose sum is at most `room`. The result is at least 1, so that callers advance."""
    return max(1, sum(1 for _ in itertools.takewhile(lambda total: total <= room, itertools.accumulate(sizes))))


def packed(pieces: Iterable[str], separator: str, limit_bytes: int) -> list[str]:
    """Join pieces with a separator into as few texts as possible, each of at most `limit_bytes`.

    A piece that is longer by itself becomes a text of its own.
    """
    texts: list[str] = []
    for piece in pieces:
        if texts and len(f"{texts[-1]}{separator}{piece}".encode()) <= limit_bytes:
            texts[-1] += separator + piece
        else:
            texts.append(piece)
    return texts


def plain(text: str, limit: int, escapes: Mapping[str, str] | None = None) -> str:
    r"""Return a text as one printable line of at most `limit` bytes, which ends with … if it is truncated.

    Unprintable characters are written like `\n` and `\u202e`, and those in `escapes` are replaced.
    """
    if not escapes and text.isprintable() and len(text.encode()) <= limit:
        return text
    escapes = escapes or {}
    pieces = []  # one for each character, so that a cut splits neither a character nor its escape
    size = 0
    for character in text[: limit + 1]:  # each takes at least a byte, so the rest cannot fit
        if character in _JOINERS or unicodedata.category(character) not in _UNPRINTABLE:
            piece = escapes.get(character, character)
        else:
            piece = ascii(character)[1:-1]  # without the quotes
        pieces.append(piece)
        size += len(piece.encode())
    if size <= limit:
        return "".join(pieces)

    # Drop characters from the end until the ellipsis fits.
    while pieces and size > limit - len("…".encode()):
        size -= len(pieces.pop().encode())
    return "".join(pieces) + "…"


def without_mentions(text: str) -> str:
    """Disable chat mentions and links such as `@here` and `<!channel>`, by making their first character full-width.

    Alertmanager's templates pass labels and annotations on to Slack unescaped.
    """
    text = re.sub(r"<(?=[!@#]|[A-Za-z][\w+.-]*:)", "\N{FULLWIDTH LESS-THAN SIGN}", text)
    return re.sub(r"(?i)@(?=(?:here|channel|everyone|all)\b)", "\N{FULLWIDTH COMMERCIAL AT}", text)


def _title_parts(contents: Contents) -> tuple[str, str, str]:
    """Return the three parts of a title: the rule with its severity, what has happened, and the group."""
    whole = combined(contents)

    # For example: ("[critical] many-5xx", "2 firing, 1 resolved", "host=web-1 and 2 more").
    rule = whole.notification.rule
    if whole.rule.severity and not whole.has_ended:
        rule = f"[{whole.rule.severity}] {rule}"

    if len(contents) == 1 or whole.is_event:
        event = _event(whole)
    else:  # a summary counts its groups by their states
        states = Counter(_STATES[content.notification.occasion] for content in contents)
        event = ", ".join(f"{count:,} {state}" for state, count in states.items())

    # Only the first group is named.
    group = format_pairs((name, plain(_format_value(value), VALUE_BYTES)) for name, value in contents[0].group.items())
    if whole.notification.new_kinds and not all(content.notification.group for content in contents):
        group = ""  # the groups of the kinds that are only counted are unknown
    other_groups = len({content.notification.group for content in contents}) - 1
    if group and other_groups:
        group += f" and {other_groups:,} more"
    return rule, event, group


def header(text: str) -> str:
    """Make a text safe for an HTTP or e-mail header: one short line, without mentions or encoded words."""
    # In a header of ntfy or of an e-mail, "=?" would begin an encoded word, which can hold any character.
    return plain(without_mentions(text).replace("=?", "=\N{FULLWIDTH QUESTION MARK}"), TITLE_BYTES)


def _error(content: NotificationContent) -> str:
    """Return the error line of the first example, or "" unless the notification fires because of its messages."""
    notification = content.notification
    if notification.kind in (RuleKind.ABSENT, RuleKind.COMPUTED):
        return ""
    if not (notification.occasion.is_firing and content.lines):
        return ""
    return plain(error_line(content.lines[0]), ERROR_BYTES)


def _time_range(notification: Notification) -> str:
    """Format a notification's range as "START to END", as one time for an instant, or as "" if it has none."""
    if not notification.to_ms:
        return ""
    start = ids.text_of_ms(notification.from_ms)
    is_instant = notification.to_ms - notification.from_ms <= 1  # the end is exclusive
    return start if is_instant else f"{start} to {ids.text_of_ms(notification.to_ms)}"


def _message_ids(content: NotificationContent) -> list[str]:
    """The ids of the example messages, with a remark on those that can no longer be read."""
    readable = [line.id for line in content.lines]
    shown = [*dict.fromkeys([*content.notification.ids, *readable])][:LINES]
    return [message_id if message_id in readable else f"{message_id} (not available)" for message_id in shown]


def _event(content: NotificationContent) -> str:
    """Describe what has happened in a few words, such as "no match for 5m" or "120 matches in 5m, above 100"."""
    notification = content.notification
    rule = content.rule
    state = _STATES[notification.occasion]
    measure = plain(_values_or_count(content), VALUE_BYTES if rule.watches_status else NAME_BYTES)

    # The rule's threshold or duration is quoted only while it fires, and only if the rule is still of the same type.
    if not notification.occasion.is_firing or notification.kind != rule.kind:
        detail = measure
    elif rule.kind == RuleKind.ABSENT:
        detail = f"no match for {_duration(rule.absent_ms)}"
    elif rule.kind != RuleKind.ABOVE:
        detail = measure
    elif notification.to_ms - notification.from_ms > rule.window_ms:  # windows were merged, as during a cooldown
        detail = f"{measure} in several windows of {_duration(rule.window_ms)}, each above {rule.above:,}"
    else:
        detail = f"{measure} in {_duration(rule.window_ms)}, above {rule.above:,}"
    if notification.occasion == Occasion.FIRING:
        return detail or state
    return f"{state}, {detail}" if detail else state


def _values_or_count(content: NotificationContent) -> str:
    """Return what a notification has measured, such as "p99=812" or "3 matches", or "" if it has nothing."""
    notification = content.notification
    if notification.occasion in (Occasion.TEST, Occasion.UNWATCHED):
        return ""
    if notification.new_kinds:
        return new_message_kinds_text.event(notification)
    if notification.is_digest:
        return counted(notification.count, "change")
    if content.rule.watches_status:
        return str(dict(notification.values).get(PROBLEM, ""))
    if notification.values or not notification.count:
        return format_pairs(notification.values)
    return f"{notification.count:,} match{'' if notification.count == 1 else 'es'}"


def problem_facts(notification: Notification) -> list[tuple[str, str]]:
    """Return the (caption, text) pairs of a status rule's firing, such as ("Remedy", "Free some space there.")."""
    return [(name.replace("_", " ").capitalize(), str(text)) for name, text in notification.values]


def main_fields(message: Message, content: NotificationContent) -> list[tuple[str, str]]:
    """Return a message's fields as (name, short text), the most relevant first.

    Those that the rule's query names come first, then those about the source and the outcome. A field with a stack
    trace is left out unless the query names it.
    """
    fields = msgspec.json.decode(as_sent(message.fields) or "{}", type=dict[str, msgspec.Raw])
    names_in_query = set(re.findall(r"[\w.@]+", content.rule.query))

    def is_shown(name: str) -> bool:
        has_stack_trace = _INDENTED_LINE.search(fields[name])
        return name in names_in_query or not has_stack_trace

    def relevance(name: str) -> tuple[bool, bool]:
        """Return a sort key that is highest for the fields that the query names, and next for the main fields."""
        return name in names_in_query, name in _MAIN_FIELDS

    shown = []
    for name in sorted(filter(is_shown, fields), key=relevance, reverse=True):
        # The values are raw JSON, so strings lose their quotes but keep their escapes.
        text = bytes(fields[name]).decode().removeprefix('"').removesuffix('"')
        shown.append((name, plain(text, NAME_BYTES)))
    return shown


def format_pairs(pairs: Iterable[tuple[str, object]]) -> str:
    return " ".join(f"{name}={_format_value(value)}" for name, value in pairs)


def _format_value(value: object) -> str:
    if isinstance(value, float):
        return f"{value:.4g}" if abs(value) < 1 else f"{round(value, 3):.15g}"
    return "(none)" if value is None else str(value)


def _duration(ms: int) -> str:
    return next(f"{ms // unit_ms}{unit}" for unit_ms, unit in _UNITS if ms % unit_ms == 0)
