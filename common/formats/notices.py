"""What runtimes and frameworks print between the lines of a log, with neither a time nor a level at its start.

Such a *notice* has nothing to do with the line above it, so it begins a record.
"""

from common.regex import lazy_regex

PYTHON_WARNING = lazy_regex(r"(?:[A-Z]:\\[^:]++|<[^>]++>|[^\s:]++):\d++: \w*Warning:(?: |$)")
WARNING = lazy_regex(
    rf"{PYTHON_WARNING.pattern}"
    r"|\(node:\d++\) (?:\[\w++\] )?\w*Warning: |npm (?:WARN|warn) "
    r"|(?:[^\s:]+\.(?:rb|rake|ru|erb|gemspec)|<internal:[^>]++>):\d++: warning: |DEPRECATION WARNING: "  # Ruby, Rails
    r"|PHP (?:Warning|Notice|Deprecated): |(?:OpenJDK|Java HotSpot\(TM\)) [\w -]+ VM warning: "
)
# The lines without indentation that Node.js, Python and PHP's Xdebug add to a warning.
WARNING_DETAIL = lazy_regex(
    r"\(Use `\S++ --trace-|\w*Warning: Enable tracemalloc |Object allocated at |PHP Stack trace:|PHP ++\d++\. "
)

# Django logs these without a format by default. Only the first ones have a traceback below them.
REQUEST_WITH_TRACE = lazy_regex(
    r"(?:Internal Server Error|Forbidden \(Permission denied\)|Bad request \([^)]++\)): /|Invalid HTTP_HOST header: "
)
FAILED_REQUEST = lazy_regex(
    rf"{REQUEST_WITH_TRACE.pattern}"
    r"|(?:Bad Request|Unauthorized|Forbidden|Not Found|Method Not Allowed|Not Acceptable|Unsupported Media Type"
    r"|Unprocessable (?:Entity|Content)|Too Many Requests|Not Implemented|Bad Gateway|Service Unavailable"
    r"|Gateway Timeout)(?: \(.*\))?: /"
)

NOTICE = lazy_regex(f"{WARNING.pattern}|{FAILED_REQUEST.pattern}")
