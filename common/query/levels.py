"""Derives one normalised level from the fields or the text of a message, however its logger spells it."""

import functools
import re
from collections.abc import Mapping

from common.formats.plain import SQL, access_line
from common.formats.prefixes import split_prefix
from common.formats.wrappers import MAY_WRAP, unwrapped

LEVELS = TRACE, DEBUG, INFO, WARN, ERROR, FATAL = ("trace", "debug", "info", "warn", "error", "fatal")
START_CHARACTERS = 120  # of a text are searched for a level: enough for a time, a host and a thread before it

_SPELLINGS = {
    TRACE: "trace trc trce finest finer silly",
    DEBUG: "debug dbg dbug fine config verbose vrb d",
    INFO: "info inf information informational notice success http i",
    WARN: "warn warning wrn w",
    ERROR: "error err eror severe exception fail e",
    FATAL: "fatal ftl critical crit alert emerg emergency panic dpanic f",
}
NAMES = {name: level for level, names in _SPELLINGS.items() for name in names.split()}

_SYSLOG = dict(enumerate((FATAL, FATAL, FATAL, ERROR, WARN, INFO, INFO, DEBUG)))
_PINO = {number: LEVELS[number // 10 - 1] for number in range(10, 61)}
_MONOLOG = {100: DEBUG, 200: INFO, 250: INFO, 300: WARN, 400: ERROR, 500: FATAL, 550: FATAL, 600: FATAL}
_PYTHON = {number: LEVELS[number // 10] for number in range(1, 51)}
_OTLP = {number: LEVELS[(number - 1) // 4] for number in range(1, 25)}
_USUAL = _SYSLOG | _PINO | _MONOLOG

# Field names in lower case and without punctuation, each with the meaning of its numbers. The first usable one counts.
_FIELDS = {
    "levelname": _USUAL,
    "level": _USUAL,
    "loglevel": _USUAL,
    "lvl": _USUAL,
    "@level": _USUAL,
    "@l": _USUAL,
    "severitynumber": _OTLP,
    "severity": _USUAL,
    "severitytext": _USUAL,
    "syslogseverity": _SYSLOG,
    "syslogseveritytext": _SYSLOG,
    "levelno": _PYTHON,
    "priority": _SYSLOG,
}
_PUNCTUATION = str.maketrans("", "", "._-")

_WORDS = "TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|ERROR|SEVERE|FATAL|CRITICAL|PANIC"
_AT_START = rf"""
      ([IWEF])\d{{4}}(?:\d{{4}})?\ \d\d:                             # E0102 15:04:05, as in Kubernetes
    | \d\d-\d\d\ [\d:.]++\ ++(?:\d++\ ++\d++\ )?([DIWEF])[\ /]       # Android's logcat
    | <(?P<syslog>[0-9]{{1,3}})>                                     # the facility and severity of syslog
    | ((?i:{_WORDS}))(?:\ error)?:                                   # error: no such file
"""
_LEVEL = rf"""
      [\[<](?:\w*:)?\ *((?i:{_WORDS}|err|crit|alert|emerg|information))\ *(?:\]|>(?!.*</))  # [core:error], <warn>
    | :(?:\d\d[\d.,Z]*+)?\ ((?i:{_WORDS}))(?::\ |\ \ )               # 08:00:00Z error: x, sshd[7]: error: x
    | \t((?i:{_WORDS}))\t
    | "(?i:(?:log[._]?)?level|lvl|severity)":\ ?"?(\w+)              # "level":"warn"
    | \.({_WORDS}):                                                  # app.ERROR:
    | (?=[A-Zcdflst])(?<![\w/.=])(?:
        (?!TRACE\ /)({_WORDS}|DBG|INF|WRN|ERR|FTL)(?![\w/=]|\.\w)    # ERROR, but not ERROR_CODE or an HTTP method
      | (?i:(?:log[._]?)?level|lvl|severity)="?(\w+)                 # level=warn
      | (LOG|DEBUG[1-5]):\ \                                         # PostgreSQL
      | (trce|dbug|fail|crit):\ [\w.]++\[\d++\]                      # .NET
      | PHP\ (Fatal|Parse|Warning|Notice|Deprecated)(?:\ error)?:
    )
"""
# One step through a text. A value, which anybody may have written, is passed as a whole.
_STEP = r"""
      [0-9]\w*+(?>(?:-[0-9]++)*)\ ?
    | (?:[Uu]ser(?:name)?|state|status|for|from|to|is):?\ \w++(?!:)  # Invalid user ERROR
    | (?:STATEMENT|DETAIL|HINT|CONTEXT|QUERY):\ \ (?s:.*)            # PostgreSQL repeats what it was sent
    | \w++(?:\ =\ \w++|=\{[^}]*+|=\[[^\]]*+|\ )?
    | "(?!log")[\w.-]++":\ ?[\[{](?:[^][{}]++|[\[{](?:[^][{}]++|[\[{][^]}]*+[]}]?)*+[]}]?)*+  # a nested value
    | "(?:[^"\\]++|\\.)*+"?
    | '(?<!\w')[^']*+'?
    | /(?<![\w.]/)[^\s\]]*+                                          # a path
    | [?&](?<=\S.)\S++                                               # the query of a URL
    | \[\d\d/\w{3}/\d{4}:[^\]]*+\]\ "(?s:.*)                         # the rest of an access line
    | (?s:.)
"""
_ACCESS = r"""
      (?:\S++\ )?[\w%-]*+[.:][\w.:%-]++\ -\ [^\"]*?\[\d\d/\w{3}/\d{4}:  # even its user is a visitor's text
    | [\d-]{10}\ [\d:]{8}\ (?:W3SVC\d++\ (?:\S+\ )??)?[\da-f]*+[.:][\da-f.:%]++\ [A-Z]{3,7}\ /  # IIS quotes nothing
"""
_IN_TEXT = re.compile(f"{_AT_START} | (?!{_ACCESS}) (?>{SQL.pattern}(?s:.*) | {_STEP})*? (?:{_LEVEL})", re.VERBOSE)
_OF_PROGRAMS = {"LOG": INFO, "Parse": FATAL, "Deprecated": WARN}  # words that are no level elsewhere
# How runtimes start the report of a crash, which has no level of its own.
_FATAL_START = (
    r"thread '.*' (?:\(\d+\) )?(?:panicked at|has overflowed)|terminate called |Segmentation fault|SIG[A-Z]{3,4}: "
    r"|Fatal Python error"
)
_ERROR_START = (
    r"Exception in thread |Unhandled [Ee]xception|Uncaught |\*\* \(\w|[^\s:]+:\d+:in .*\([A-Z][\w:]*\)(?:\n|$)"
    r"|Traceback \(most recent call last\)"
)
_CRASH = re.compile(f"({_FATAL_START})|{_ERROR_START}")
_HAS_STACK = re.compile(
    r"\n(?:[ \t]+(?:at|from) \S.*(?::\d+|\(.*\))|  File \".*\", line \d|#0 +\S|goroutine \d+ \[|stack traceback:)"
)
CRASH_CHARACTERS = 2_000  # of a text are searched for a stack frame

# An RE2 pattern that finds at least the same texts, so that scans can rule out most others without Python.
MAY_NAME_LEVEL = (
    rf"^(?:[IWEF<]\d|\d\d-\d\d |{_FATAL_START}|{_ERROR_START})|[\x1b\n]|DBG|INF|WRN|FTL|LOG:|PHP |trce|dbug|fail: "
    rf"|(?i:{_WORDS}|err|crit|alert|emerg|level|lvl|severity)|{MAY_WRAP}"
)
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")


def level_of(text: str, fields: Mapping[str, object]) -> str:
    """One of LEVELS, or "" if the message has no recognisable level."""
    if level := _level_in(fields):
        return level
    text, members = unwrapped(text)  # a line has the same level whether or not it was split
    if isinstance(log := members.get("log"), dict):
        members["log.level"] = log.get("level")
    if members and (level := _level_in({name: members[name] for name in members if _kind(name) in _FIELDS})):
        return level
    is_access = '] "' in text and access_line(split_prefix(text)[0])  # a visitor writes most of such a line
    return "" if is_access else _level_of_text(text)


def _level_of_text(text: str) -> str:
    if crash := _CRASH.match(text, 0, CRASH_CHARACTERS):
        return FATAL if crash[1] else ERROR
    start = _COLOUR.sub("", text[: 2 * START_CHARACTERS])
    match = _IN_TEXT.match(start, 0, START_CHARACTERS + 30)  # the margin completes the last word
    if match and match.start(group := match.lastindex or 0) < START_CHARACTERS + 10:
        if match["syslog"]:
            return _SYSLOG[int(match[group]) % 8]
        return _OF_PROGRAMS.get(match[group]) or _level_of_value(match[group], "level")
    return ERROR if "\n" in text and _HAS_STACK.search(text, 0, CRASH_CHARACTERS) else ""


@functools.lru_cache(maxsize=256)
def level_fields(names: tuple[str, ...]) -> list[tuple[str, str]]:
    """The names that may hold a level, each with its key in _FIELDS, in the order of precedence."""
    kinds = [(name, kind) for name in names if (kind := _kind(name)) in _FIELDS]
    return sorted(kinds, key=lambda pair: (list(_FIELDS).index(pair[1]), pair[0]))


def _kind(name: str) -> str:
    return name.lower().translate(_PUNCTUATION)


def _level_in(fields: Mapping[str, object]) -> str:
    for name, kind in level_fields(tuple(fields)):
        if level := _level_of_value(str(fields[name])[:40], kind):
            return level
    return ""


@functools.lru_cache(maxsize=256)
def _level_of_value(value: str, kind: str) -> str:
    value = _COLOUR.sub("", value).strip().lower().removesuffix(".0")
    if value.isdecimal():
        return _FIELDS[kind].get(int(value), "")
    name = value.removeprefix("severity_number_").rstrip("12345")  # OpenTelemetry has ERROR2
    return NAMES.get(name.removesuffix("+"), "")  # and Go ERROR+2
