"""The errors that a healthy server logs now and then. A few of them mean nothing, but a flood does."""

from common.regex import lazy_regex

# A database refuses a statement as designed. If its client cannot cope, the client logs an error of its own.
_REFUSED_STATEMENT = lazy_regex(
    r"(?i)\berror: +(?:\w{1,5}: )?(?:could not (?:serialize access|obtain lock)|.{0,150}violates [a-z -]+ constraint"
    r"|canceling (?:autovacuum|statement due to (?:user|conflict))|current transaction is aborted"
    r"|invalid input (?:syntax|value) for|value too long for type|(?:relation|database|role|extension) \S+ already ex)"
)
_ORDERLY_RESTART = lazy_regex(
    r"(?i)fatal: +(?:terminating .{0,60}due to administrator command|the database system is (?:starting|shutting))"
    r"|replication launcher.{0,30}exited with exit code"
    r"|child process \S+ still did not exit|open socket \S+ left in connection|\[alert\] \S+ aborting\s*$"
)
_DATABASE_CLIENT = lazy_regex(r"(?i)sqlstate\[|\bpg(?:::|_\w+\(\))|query (?:error|failed)|exception|traceback")
# A web server or a framework answers one request with a 4xx status.
_REFUSED_REQUEST = lazy_regex(
    r"(?i)client intended to send too large|limiting (?:requests, excess|connections by zone)"
    r"|request failed: (?:error reading the headers|uri too long)|modsecurity: (?:warning|access denied)"
    r"|tokenmismatchexception|csrf token (?:mismatch|authenticity)|forbidden \((?:csrf|referer|origin)"
    r"|actioncontroller::(?:invalidauthenticitytoken|invalidcrossorigin|unknownformat|unknownhttpmethod|badrequest)"
    r"|mimenegotiation::invalidtype|httprequestmethodnotsupported|requestrejectedexception"
)
# The person who made the mistake has seen the error.
_TYPING_MISTAKE = lazy_regex(
    r"(?i)console\W+exception\W+(?:command|namespace)notfound|psy\W+exception|error: command \S+ is not defined"
)
# The server tries again by itself, and nobody waits for it.
_RETRIED = lazy_regex(r"(?i)while requesting certificate status|status=deferred .{0,300}gr[ae]y.?list")


def is_routine(line: str) -> bool:
    """True if a line, or the key of its kind, is an error that a healthy server logs too."""
    if _REFUSED_STATEMENT.search(line) or _ORDERLY_RESTART.search(line):
        return not _DATABASE_CLIENT.search(line)
    return bool(_REFUSED_REQUEST.search(line) or _TYPING_MISTAKE.search(line) or _RETRIED.search(line))
