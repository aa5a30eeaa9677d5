"""Joins the lines of one error when a framework logs them so that each looks like a record of its own.

Xdebug, Rails 5 and Sidekiq call their logger once for each part of an error, so each part has a timestamp. CodeIgniter,
CakePHP, Yii and Odoo log a message of several lines, some of which start like a record. The rules here recognise these
programs by their text alone, because their files and containers are usually named after the application. An *entry*
is the list of lines that have been joined so far.

The collector's chunks may be parsed from any line with a timestamp. So a rule must also join the rest of an error whose
first lines it has not seen.

Syslog stores each line of a message separately, so the usual rules join none of them. There, `continues_message` also
takes the lines that those rules would have joined. It needs the error's first line.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from common.formats import runtime_warning_patterns, sidekiq_failures
from common.formats.ansi_colours import without_colours
from common.formats.line_prefixes import PREFIX, is_unmistakable, program_lines
from common.formats.stack_trace_state_machine import GRAMMAR
from common.text.lazy_regex import lazy_regex

EXAMINED_CHARACTERS = 400  # The rules see only this much of a line, which bounds their running time.
MESSAGE_S = 1  # The timestamps of two consecutive lines of one message differ by at most this.

# Who wrote a line: the process in a syslog, Apache or PHP-FPM prefix, or the container in a Docker Compose prefix
_WRITER = lazy_regex(r"^[\w.-]++ ++\| |\S++ \S+?\[\d++\]: |\[pid [^\]]++\]|\] child \d++ said")
_MINUTE_AND_SECOND = lazy_regex(r"\d\d:(\d\d):(\d\d)")

# PHP's error_log() writes these after a timestamp or a web server's prefix.
_XDEBUG_TRACE = lazy_regex(r"(?:^|[\]:|] \"?)PHP (?:Stack trace:|(?: {2}\d| \d\d|\d{3,})\. \S)")
_PHP_ERROR = lazy_regex(r"\bPHP [A-Z][A-Za-z ]{4,24}: ")
# However many lines the message of an error has, the last one names its place.
_PHP_MESSAGE = lazy_regex(r"\bPHP (?:Fatal error|Parse error|Warning|Notice|Deprecated): |^Fatal error: ++Uncaught ")
_PHP_MESSAGE_END = lazy_regex(r" on line \d")
# With display_errors, Xdebug prints a table of frames instead.
_DISPLAYED_ERROR = lazy_regex(r"(?:Fatal error|Warning|Notice|Deprecated): ")
_DISPLAYED_TRACE = lazy_regex(r"Call Stack:$| ++\d++\.\d{4} [ \d]++\. \S|[\w\\]++: .* in \S++ on line \d++$")

_CODEIGNITER = lazy_regex(r"(?:\[[^\]]++\] |NOTICE: PHP message: )?[A-Z]{4,9} ++(?:- \d[^>]{7,40} )?--> (?P<text>.*)")
_CODEIGNITER_PART = lazy_regex(r"\[Method: \w++, Route: |in \S.* on line \d++\.$|(?: \d|\d\d++) [^:]+?[)\]]: ")

_ODOO = lazy_regex(r"[\d-]{10} [\d:,]{12} \d++ (?P<level>[A-Z]++) \S++ (?:odoo|openerp|werkzeug)[\w.]*+: (?P<text>.*)")
_POSTGRESQL_PART = lazy_regex(r"(?:ERROR|FATAL|DETAIL|HINT|CONTEXT|QUERY|LINE \d++): ")

_RAILS = lazy_regex(r"F, \[\S++ (?P<pid>#\d++)\] FATAL -- [^:]*+:(?P<tags>(?: \[[^\]]*+\])*+) ?(?P<text>.*)")
_RAILS_TAGS = lazy_regex(r"(?:\[[^\]]*+\] ?)*+")
_RAILS_EXCEPTION = lazy_regex(r"[A-Z][\w:]*+ \(")
_RAILS_SOURCE = lazy_regex(r" *+\d++:(?: |$)")  # a numbered line of a template
_RAILS_FRAME = lazy_regex(r"(?:\S++ \([^)]++\) )?\S+:\d++(?::in [`']|$)")

_CAKEPHP_OR_YII = lazy_regex(
    r"[\d-]{10} [\d:.]{8,15} (?:[Ee]rror: \[[\w\\]++\] |(?:\[[^\]]*+\]){3}\[(?:error|warning)\]\[)"
)

IsHeader = Callable[[str], bool]  # True for a line that has a timestamp, or is JSON, logfmt or an access line


class _SyslogPrefix(NamedTuple):
    sender: str  # the host, the program and its process id
    second_of_hour: int
    text_start: int  # the index at which the program's line starts


def may_be_continued(text: str) -> bool:
    """Check quickly whether a text may begin a multi-line error, by looking for phrases such as Rails' "FATAL -- ".

    If not, the caller need not call `continues` for the lines after it.
    """
    return any(map(text.__contains__, _MARKERS))


def continues(entry: Sequence[str], line: str, is_header: IsHeader) -> bool:
    """Check whether a non-blank line continues a framework's multi-line error. `entry` has the error's lines so far.

    A phrase in the first line, its *marker*, selects the framework's rule: "FATAL -- " selects that for Rails. The line
    continues the error if that rule accepts it and the same process wrote both lines. It also does if syslog has split
    one message into these lines. `is_header` tells whether a line begins a record of its own.
    """
    first_line = entry[0][:EXAMINED_CHARACTERS]
    # PHP's "Fatal error: " has no rule of its own, but syslog may still have split its message.
    has_marker = _UNCAUGHT_MARKER in first_line
    for marker, rule in _RULES:
        if marker in first_line:
            has_marker = True
            if rule(entry, _unprefixed_text(line), is_header) and _writer(first_line) == _writer(line):
                return True

    # Otherwise syslog may have split the message.
    return has_marker and _is_same_syslog_burst(entry[-1], line) and continues_message(entry, line, is_header)


def _is_same_syslog_burst(previous_line: str, line: str) -> bool:
    """Check whether both lines have a syslog prefix with the same sender, and are at most MESSAGE_S seconds apart."""
    prefix = _syslog_prefix(line)
    if not prefix:
        return False
    previous_prefix = _syslog_prefix(previous_line)
    if not previous_prefix or previous_prefix.sender != prefix.sender:
        return False
    # Only minutes and seconds are parsed, so the modulo makes 59:59 to 00:00 one second.
    elapsed_s = (prefix.second_of_hour - previous_prefix.second_of_hour) % 3_600
    return elapsed_s <= MESSAGE_S


def continues_message(entry: Sequence[str], line: str, is_header: IsHeader) -> bool:
    """Check whether `line` is more of an error's message that syslog has split up. `entry` has the lines so far.

    Call this only if the same process logged `line` right after them. The line continues the message if the first line
    is an error whose message may have further lines, and `line` is indented or does not look like a new record.
    """
    first_text = _unprefixed_text(entry[0])
    text = _unprefixed_text(line)

    if odoo := _ODOO.match(first_text):
        may_continue = odoo["level"] in ("WARNING", "ERROR", "CRITICAL")
    elif _CODEIGNITER.match(first_text):
        is_error = "CRITICAL " in first_text or "ERROR " in first_text
        may_continue = is_error and not _CODEIGNITER.match(text)
    elif _RAILS.match(first_text):
        may_continue = not text.startswith("[")  # A bracket would begin the tags of another request.
    elif _DISPLAYED_ERROR.match(first_text) and _PHP_MESSAGE_END.search(first_text):
        # This PHP error is already complete. Only the blank lines that Xdebug prints above its frames continue it.
        return not text.strip()
    elif _PHP_MESSAGE.search(first_text):
        # The message goes on until "on line N", or until the next PHP error begins.
        may_continue = not _PHP_MESSAGE.search(text) and _is_in_php_message(entry)
    else:
        return False
    return may_continue and (text[:1].isspace() or _is_free_text(text, is_header))


def _is_in_php_message(entry: Sequence[str]) -> bool:
    """Check whether the message of a PHP error is unfinished after the lines in `entry`.

    It is finished if the last line names the place ("on line 12"), or already belongs to Xdebug's trace.
    """
    return not (_PHP_MESSAGE_END.search(entry[-1]) or _XDEBUG_TRACE.search(_unprefixed_text(entry[-1])))


def _continues_xdebug_log(entry: Sequence[str], line: str, _is_header: IsHeader) -> bool:
    """Check whether `line` belongs to a trace that Xdebug has logged, below a PHP error or more of that trace."""
    if not _XDEBUG_TRACE.search(line):
        return False
    first_text = _unprefixed_text(entry[0])
    # The entry begins with a frame if a chunk of the collector starts in the middle of the trace.
    return bool(_PHP_ERROR.search(first_text) or _XDEBUG_TRACE.search(first_text))


def _continues_xdebug_display(entry: Sequence[str], line: str, _is_header: IsHeader) -> bool:
    """Check whether `line` belongs to the table of frames that Xdebug prints below an error with display_errors."""
    # The table may begin with "TypeError: ... on line 3". "Warning: ... on line 3" fits that too, but is a new error.
    is_trace = _DISPLAYED_TRACE.match(line) and not _DISPLAYED_ERROR.match(line)
    return bool(is_trace and _DISPLAYED_ERROR.match(_unprefixed_text(entry[0])))


def _continues_codeigniter(entry: Sequence[str], line: str, is_header: IsHeader) -> bool:
    """Check whether `line` continues an error that CodeIgniter has logged.

    One call to its logger writes the message, the route, the location and the frames. Each cause is a separate call.
    """
    first_text = _unprefixed_text(entry[0])
    if not _CODEIGNITER.match(first_text):
        return False

    # A line with the logger's own prefix is a new record, unless it reports the cause of a critical error.
    if logged := _CODEIGNITER.match(line):
        return logged["text"].startswith("[Caused by] ") and "CRITICAL " in first_text
    # The message and the arguments of a frame may have any lines, such as those of an SQL statement.
    is_error = "CRITICAL " in first_text or "ERROR " in first_text
    return bool(_CODEIGNITER_PART.match(line)) or (is_error and _is_free_text(line, is_header))


def _continues_cakephp_or_yii(entry: Sequence[str], line: str, is_header: IsHeader) -> bool:
    """Check whether `line` continues an error of CakePHP or Yii, which may add its request, its causes and its SQL."""
    if not _CAKEPHP_OR_YII.match(_unprefixed_text(entry[0])):
        return False
    return _is_free_text(line, is_header)


def _continues_sidekiq(entry: Sequence[str], line: str, is_header: IsHeader) -> bool:
    """Check whether `line` continues the report of a failed job, whose parts are the job, the exception and the frames.

    Each part is a warning of the same thread. Only the first line of a part has the logger's prefix.
    """
    first = sidekiq_failures.warning_in(_unprefixed_text(entry[0]))
    if not first:
        return False
    begins_with_job = first.text.startswith(sidekiq_failures.JOB_CONTEXT)
    warning = sidekiq_failures.warning_in(line)
    if begins_with_job and len(entry) == 1:
        return bool(warning and warning.thread == first.thread and sidekiq_failures.EXCEPTION.match(warning.text))
    if not begins_with_job and not sidekiq_failures.EXCEPTION.match(first.text):
        return False
    if not warning:
        # A message may have any lines, but JSON keeps them within its string.
        return not _unprefixed_text(entry[0]).startswith("{") and _is_free_text(line, is_header)
    return warning.thread == first.thread and bool(_RAILS_FRAME.match(warning.text))


def _continues_odoo(entry: Sequence[str], line: str, is_header: IsHeader) -> bool:
    """Check whether `line` continues an error that Odoo has logged.

    A failed query is followed by the rest of its SQL and by PostgreSQL's error, which also ends many tracebacks.
    """
    first_line = _ODOO.match(_unprefixed_text(entry[0]))
    if not first_line:
        return False
    if first_line["text"].startswith("bad query: "):
        return _is_free_text(line, is_header) and not GRAMMAR.starts_trace(line)
    return first_line["level"] != "INFO" and bool(_POSTGRESQL_PART.match(line))


def _continues_rails(entry: Sequence[str], line: str, _is_header: IsHeader) -> bool:
    """Check whether `line` continues an error that Rails has logged at the level FATAL.

    Rails 5 makes a separate call to the logger for each part: a blank line, the exception, any template source, another
    blank line, and the frames. The parts must come from the same process and request.
    """
    header = _RAILS.match(_unprefixed_text(entry[0]))
    if not header:
        return False
    prefixed_line = _RAILS.match(line)
    if not prefixed_line:
        # Only the first line of each call has the logger's prefix. The others begin with the request's tags, such as
        # its id. If there are no tags, a line must look like a frame or like the source of a template.
        tags = header["tags"].strip()
        if tags:
            return line.startswith(tags)
        return bool(_RAILS_FRAME.match(line) or _RAILS_SOURCE.match(line))

    is_same_request = prefixed_line.group("pid", "tags") == header.group("pid", "tags")
    if not is_same_request:
        return False
    # Since Rails 6, one call logs the whole error: a blank first line, and further lines without the prefix. After such
    # an error, a line with the prefix is another record.
    is_rails_6_error = len(entry) > 1 and not header["text"].strip() and not _RAILS.match(_unprefixed_text(entry[1]))
    if is_rails_6_error:
        return False
    return _is_next_rails_call(entry, prefixed_line["text"])


def _is_next_rails_call(entry: Sequence[str], text: str) -> bool:
    """Check whether `text` is the part of an error that Rails 5 would log next, after the lines in `entry`.

    Rails 5 logs these parts in order: a blank line, the exception, any source lines of a template, another blank line,
    and the stack frames. `text` is a line without the logger's prefix.
    """
    previous_text = _rails_text(entry[-1])

    # The exception, such as `NoMethodError (...):`, comes right after the first blank line.
    if _RAILS_EXCEPTION.match(text):
        return not previous_text.strip() and len(entry) == 1
    is_below_exception = entry[-1].rstrip().endswith("):") or bool(_RAILS_SOURCE.match(previous_text))
    # A blank line is expected below the exception or its source. Below the frames, it would start the next error. But
    # if there are no frames, Rails logs an empty text in their place, right after the second blank line.
    if not text.strip():
        is_empty_list_of_frames = not text and not previous_text.strip()
        return is_below_exception or is_empty_list_of_frames
    if is_below_exception and _RAILS_SOURCE.match(text):
        return True
    return bool(_RAILS_FRAME.match(text))


def _rails_text(line: str) -> str:
    """Return the message of a Rails log line, without the prefix `F, [time #pid] FATAL -- :` and the request's tags."""
    line = _unprefixed_text(line)
    if logged := _RAILS.match(line):
        return logged["text"]
    return _RAILS_TAGS.sub("", line, count=1)


def _is_free_text(line: str, is_header: IsHeader) -> bool:
    """Check whether a line may be part of a message: it begins no record, and no warning or crash of a runtime."""
    return not (is_header(line) or runtime_warning_patterns.NOTICE.match(line) or GRAMMAR.crash.match(line))


def _unprefixed_text(line: str) -> str:
    """Return the start of a line without colours and any prefix of syslog or Compose: `web-1 | hi` gives "hi"."""
    line_start = without_colours(line[:EXAMINED_CHARACTERS])
    if prefix := _syslog_prefix(line_start):
        return line_start[prefix.text_start :]  # `program_lines` would remove the indentation too.
    has_other_prefix = is_unmistakable(line_start)
    return program_lines(line_start)[0] if has_other_prefix else line_start


def _writer(line: str) -> str:
    """Return the part of a line's prefix that names the process or container which wrote it, or "" if it has none.

    Examples are Apache's `[pid 7]` and Docker Compose's `web-1 | `.
    """
    if prefix := _syslog_prefix(line):
        return prefix.sender

    # A message may contain something that looks like a prefix. So search only the text before "PHP ", or a line that
    # certainly has a prefix.
    line_start = without_colours(line[:EXAMINED_CHARACTERS])
    if "PHP " in line_start:
        line_start = line_start.partition("PHP ")[0]
    elif not is_unmistakable(line_start):
        return ""
    writer = _WRITER.search(line_start)
    return writer[0] if writer else ""


def _syslog_prefix(line: str) -> _SyslogPrefix | None:
    """Parse the prefix of a syslog line such as `Nov  4 08:00:00 web php[7]: text`. Return None if it has none."""
    line_start = line[:EXAMINED_CHARACTERS]
    match = PREFIX.match(line_start)
    if not match or not match["program"]:
        return None
    clock = _MINUTE_AND_SECOND.search(match["stamp"])
    if not clock or not is_unmistakable(line_start):
        return None

    # For the example, the sender is " web php[7]", and `text_start` is the index of "text".
    tag_end = match.end("pid" if match["pid"] else "program")
    separator_length = 2 if line_start.startswith(": ", tag_end) else 1
    minute, second = clock.groups()
    return _SyslogPrefix(
        sender=line_start[match.end("stamp") : tag_end],
        second_of_hour=60 * int(minute) + int(second),
        text_start=tag_end + separator_length,
    )


# Each rule applies only if the first line of the entry contains its marker.
_RULES: tuple[tuple[str, Callable[[Sequence[str], str, IsHeader], bool]], ...] = (
    ("PHP ", _continues_xdebug_log),
    (" on line ", _continues_xdebug_display),
    (" --> ", _continues_codeigniter),
    (" odoo.", _continues_odoo),
    (" openerp.", _continues_odoo),
    ("FATAL -- ", _continues_rails),
    ("rror: [", _continues_cakephp_or_yii),
    ("][error][", _continues_cakephp_or_yii),
    ("][warning][", _continues_cakephp_or_yii),
    (" WARN: ", _continues_sidekiq),
    (sidekiq_failures.JSON_WARNING_MARKER, _continues_sidekiq),
)
_UNCAUGHT_MARKER = "Fatal error: "  # Only `continues_message` needs it.
_MARKERS = (*(marker for marker, _ in _RULES), _UNCAUGHT_MARKER)
