"""Recognises harmless warnings, such as deprecation notices and clients that disconnect, so ranking can demote them.

After such lines the service works as before. They are recognised by their wording rather than their level, because a
web server logs everything that an application writes to stderr as an error.
"""

from common.analysis.changes.baseline_periods import HOUR_MS, MINUTE_MS, SECOND_MS, Timeline
from common.analysis.changes.ranking.internet_noise import is_refusal
from common.analysis.changes.ranking.message_kinds_behind_finding import is_due_to
from common.analysis.changes.ranking.routine_errors import is_routine
from common.analysis.changes.service_series import ServiceSeries
from common.analysis.changes.time_series import Deviation, LineSeries, Severity
from common.text.lazy_regex import lazy_regex

MANY_WARNINGS = 20
SHORT_BURST_MS = HOUR_MS
ONE_VISIT_MS = MINUTE_MS  # A loop repeats its warning many times for one page.
FLOOD_LINES = 1_000
FLOOD_FACTOR = 50  # More visitors do not explain such a rise.

# What PHP, Python, Ruby and Node.js remark about code that they go on to run
_NOTICE = lazy_regex(
    r"(?i)(?:php|severity:) (?:notice|strict)|warning\W{1,6}undefined (?:variable|array key|property)"
    r"|\d[:)] [a-z]+warning: |\.rb:\d+: warning: "
)
_PHP_WARNING = lazy_regex(r"(?i)php warning: |severity: warning ")
# PHP also merely warns when it cannot use a database, a file or the network, so only these warnings are harmless.
_SLOPPY_PHP = lazy_regex(
    r"(?i)invalid argument supplied for foreach|undefined (?:constant|variable|array key|property|offset|index)"
    r"|(?:to|must) be (?:an? |of (?:the )?type )?(?:array|string|int|long|float|double|bool|countable|valid callback)"
    r"|is not an array|array sizes are inconsistent|(?:illegal|uninitialized) (?:string )?offset|non-numeric value"
    r"|attempt to (?:read|assign|modify) property|access array offset on|array to string conversion|division by zero"
    r"|creating default object|missing argument \d|should be compatible with|targeting switch|headers already sent"
    r"|constant \S+ already defined|module \S+ (?:is )?already loaded|not safe to rely on the system"
)
# Advice on settings, which comes with each request or statement that it applies to
_ADVICE = lazy_regex(
    r"(?i)is buffered to a temporary file|conflicting server name|unsafe statement written to the binary log"
    r"|is deprecated and will be removed in a future|certificate does not include an id which matches"
    r"|there is (?:no|already a) transaction in progress|nonstandard use of .{1,8} in a string literal"
)
_DEPRECATION = lazy_regex(r"(?i)(?:deprecation ?|future)warning|(?:php|user|severity:) deprecated|severity: 8192")
_IGNORED_EXCEPTION = lazy_regex(r"Exception (?:ignored in\b|.{1,300} in <.{1,300}> ignored)")  # in a Python finalizer
_ABORTED = lazy_regex(r"Traceback|Fatal error|Uncaught")  # A warning may be raised, or share a line with an error.
_INDENTED = lazy_regex(r"[\]:] {3}\S")
# One client has gone away, or its SSH port forward leads nowhere.
_CLIENT_DISCONNECT = lazy_regex(
    r"(?i)aborted connection .{0,300}communication packets|could not (?:receive data from|send data to) client"
    r"|unexpected eof on client connection|connection to client lost|client prematurely closed|clientabortexception"
    r"|error: connect_to \S+(?: port \S+ failed| unknown host)|channel_setup_fwd_listener"
    r"|broken pipe from|unreadableposterror|apache/mod_wsgi (?:failed to write response|request data read)"
    r"|error dispatching request to .{0,80}\((?:passing brigade|reading input)|timeout, client not responding"
    r"|ssl_(?:read|write|shutdown)\(\) failed(?!.*upstream).*, client: "
    r"|sshd.{0,20}(?:read from socket failed|write failed: (?:broken|connection)|read error from remote host)"
)
_ALARMING_WORD = lazy_regex(
    r"(?i)fail|fatal|panic|crash|corrupt|killed|deadlock|exhaust|unreachable|unavailable|refused|denied|expir"
    r"|exception|timed out|\bfull\b|(?<!name)space|memory|disk|degraded|too many|i/o|\blost\b|critical"
    r"|^error:|unhandled"
)


def is_harmless_warning(finding: Deviation, example_line: str, service: ServiceSeries, timeline: Timeline) -> bool:
    """Check whether a rise in some log lines is only noise, such as deprecation notices or clients that disconnect.

    The decision rests mainly on the wording of `example_line`. If that is "", the pattern that all the lines share is
    used instead. Do not call this for HTTP requests.
    """
    pattern = finding.series.key

    # A finding without a pattern is about a total such as "all errors". It is noise if harmless lines alone explain it.
    if pattern is None:
        return is_due_to(lambda kind: _is_harmless_part(kind, finding), finding, service, timeline)

    line = example_line or pattern
    has_few_lines = finding.lines < MANY_WARNINGS

    # Even a healthy server logs a few errors such as a violated database constraint.
    if is_routine(pattern, example_line):
        return has_few_lines
    # A few clients that disconnect are normal, and so is a short burst that has ended. If it lasts, the clients may be
    # crashing.
    if _CLIENT_DISCONNECT.search(line):
        is_over = finding.end_ms < timeline.range.end_ms
        is_short_burst = finding.type == "rose" and finding.end_ms - finding.start_ms <= SHORT_BURST_MS
        return has_few_lines or (is_short_burst and is_over)

    # Python's "Exception ignored in ..." is harmless, unless the line has another alarming word than "Exception".
    if _IGNORED_EXCEPTION.search(line):
        return all(word == "Exception" for word in _ALARMING_WORD.findall(line))
    if _ALARMING_WORD.search(pattern) or _ABORTED.search(line):
        return False
    return _is_mere_warning(finding, line, service, timeline)


def _is_mere_warning(finding: Deviation, line: str, service: ServiceSeries, timeline: Timeline) -> bool:
    """Check whether a finding consists of harmless warnings. The caller has checked that `line` names no damage.

    Deprecations are always harmless. Advice on settings, and notices such as PHP's "undefined variable", stop being
    harmless when there are too many of them.
    """
    # An indented line may be the source code that Python prints under a warning.
    if _DEPRECATION.search(line) or (_INDENTED.search(line) and _accompanies_notice(finding, service, timeline)):
        return True
    if _ADVICE.search(line):
        return not _is_flood(finding)
    is_few = finding.lines < MANY_WARNINGS
    # A known notice (`rose`) only becomes more frequent because its code runs more often. Many new ones may mean a bad
    # release, unless they all came in one brief burst, as from a loop during a single page view.
    if _NOTICE.search(line) or (_is_php_warning(line) and not _is_flood(finding)):
        is_brief = finding.end_ms - finding.start_ms <= ONE_VISIT_MS
        is_over = finding.end_ms + ONE_VISIT_MS < timeline.range.end_ms
        return finding.type == "rose" or is_few or (is_brief and is_over)
    if _PHP_WARNING.search(line):  # Any other PHP warning may be a failure, whatever its level.
        return False

    # Anything else is harmless only in small numbers, and if it is a warning (TROUBLE) rather than an error, or
    # mentions a deprecation.
    return is_few and (finding.series.severity is Severity.TROUBLE or "deprecat" in (finding.series.key or ""))


def _is_harmless_part(kind: LineSeries, total: Deviation) -> bool:
    """Check whether a kind should be left out when judging `total`, a rise in all errors or lines of a service.

    Notices and refused clients always are. PHP's warnings and routine errors are only if the rise is small enough.
    """
    if _is_notice_or_deprecation(kind) or is_refusal(kind):
        return True
    if _is_php_warning(kind.key or ""):
        return not _is_flood(total)
    return total.lines < MANY_WARNINGS and is_routine(kind.key or "")


def _is_flood(finding: Deviation) -> bool:
    return finding.lines >= max(FLOOD_LINES, FLOOD_FACTOR * finding.usual)


def _is_php_warning(line: str) -> bool:
    """True if PHP warns about the code itself, such as an argument of the wrong type."""
    return bool(_PHP_WARNING.search(line) and _SLOPPY_PHP.search(line)) and not _ALARMING_WORD.search(line)


def _is_notice_or_deprecation(kind: LineSeries) -> bool:
    pattern = kind.key or ""
    return bool(_NOTICE.search(pattern) or _DEPRECATION.search(pattern)) and not _ALARMING_WORD.search(pattern)


def _accompanies_notice(finding: Deviation, service: ServiceSeries, timeline: Timeline) -> bool:
    """Check whether a finding's lines always come just after a notice or a deprecation warning, and equally often.

    Python, for example, prints the offending line of code under each warning.
    """
    finding_buckets = finding.series.within(timeline.range)

    # Look for another kind of message with the same count in every time bucket, whose first line in each bucket comes
    # at most a second earlier.
    for other_kind in service.kinds:
        other_buckets = other_kind.within(timeline.range)
        if other_kind is finding.series or other_buckets.lines != finding_buckets.lines:
            continue
        first_line_times = zip(finding_buckets.firsts_ms, other_buckets.firsts_ms, strict=True)
        always_follows = all(0 <= line_ms - notice_ms <= SECOND_MS for line_ms, notice_ms in first_line_times)
        if always_follows and _is_notice_or_deprecation(other_kind):
            return True
    return False
