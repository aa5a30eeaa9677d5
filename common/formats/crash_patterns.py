"""Regular expressions for the first line that a runtime or a shell prints when a program crashes.

Such a report has no level of its own. These expressions make it a separate record, and give it the level fatal or
error. Scans use them too, so they must be valid for RE2. A change needs a new version in
`common.query.levels.log_level_rule_versions`.
"""

from common.formats.stack_trace_languages.catalog import LANGUAGES
from common.formats.stack_trace_languages.language_interface import any_of

_SIGNAL = "(?:Killed|Aborted|Segmentation fault|Bus error|Illegal instruction|Floating point exception)"
KILLED = rf"\S+: line \d+: +\d+ {_SIGNAL}|Killed$|{_SIGNAL} +\(core dumped\)"  # by bash, or by dash
_NATIVE_CRASH = f"terminate called |Segmentation fault|{KILLED}"
FATAL_CRASH = any_of([*(language.fatal for language in LANGUAGES.values()), _NATIVE_CRASH])
UNCAUGHT_ERROR = any_of(language.uncaught for language in LANGUAGES.values())
