"""Regular expressions for the first line that a runtime or a shell prints when a program crashes.

Such a report has no level of its own. These expressions make it a separate record, and give it the level fatal or
error. Scans use them too, so they must be valid for RE2. A change needs a new version in
`common.query.log_level_rule_versions`.
"""

from common.formats.stack_trace_languages.catalog import DEFAULT_RULES
from common.formats.stack_trace_languages.language_interface import any_of

_SIGNAL = "(?:Killed|Aborted|Segmentation fault|Bus error|Illegal instruction|Floating point exception)"
KILLED = rf"\S+: line \d+: +\d+ {_SIGNAL}|Killed$|{_SIGNAL} +\(core dumped\)"  # by bash, or by dash
_NATIVE_CRASH = f"terminate called |Segmentation fault|{KILLED}"
FATAL_CRASH = any_of([*(rules.fatal for rules in DEFAULT_RULES), _NATIVE_CRASH])
UNCAUGHT_ERROR = any_of(rules.uncaught for rules in DEFAULT_RULES)
