"""Regular expressions for *notices*: warnings that runtimes and frameworks print between the lines of a log.

Examples are Python's `app.py:7: DeprecationWarning: ...` and Django's `Not Found: /favicon.ico`. A notice starts with
neither a time nor a level, but it has nothing to do with the line above it. So it begins a record of its own.
"""

from common.formats.stack_trace_languages.builtin import python
from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.formats.stack_trace_languages.language_interface import any_of
from common.text.lazy_regex import lazy_regex

PYTHON_WARNING = lazy_regex(python.WARNING)
WARNING = lazy_regex(any_of(language.warning for language in LANGUAGES.values()))
WARNING_DETAIL = lazy_regex(any_of(language.warning_detail for language in LANGUAGES.values()))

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
