"""Derives one normalised level from the fields or the text of a message, however its logger spells it."""

import functools
import re
from collections.abc import Mapping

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
_IN_TEXT = re.compile(
    rf"""
      ^([IWEF])\d{{4}}\ \d\d:                                        # E0102 15:04:05, as in Kubernetes
    | ^<([0-9]{{1,3}})>                                              # the facility and severity of syslog
    | ^((?i:{_WORDS})):                                              # error: no such file
    | [\[<](?:\w*:)?\ *((?i:{_WORDS}|err|crit|alert|emerg|information))\ *[\]>]  # [error], [core:error], <warn>
    | :(?:\d\d[\d.,Z]*+)?\ ((?i:{_WORDS}))(?::\ |\ \ )               # 08:00:00Z error: x, sshd[7]: error: x
    | \t((?i:{_WORDS}))\t
    | (?<![\w/.=])(?:
        (?!TRACE\ /)({_WORDS}|DBG|INF|WRN|ERR|FTL)(?![\w/=]|\.\w)    # ERROR, but not ERROR_CODE or an HTTP method
      | (?i:(?:log[._]?)?level|lvl|severity)(?:=|":\ ?)"?(\w+)       # level=warn, "level":"warn"
    )
    | \.({_WORDS}):                                                  # app.ERROR:
    """,
    re.VERBOSE,
)
# An RE2 pattern that finds at least the same texts, so that scans can rule out most others without Python.
MAY_NAME_LEVEL = rf"^[IWEF<]\d|\x1b|DBG|INF|WRN|FTL|(?i:{_WORDS}|err|crit|alert|emerg|level|lvl|severity)"
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")


def level_of(text: str, fields: Mapping[str, object]) -> str:
    """One of LEVELS, or "" if the message has no recognisable level."""
    for name, kind in level_fields(tuple(fields)):
        if level := _level_of_value(str(fields[name])[:40], kind):
            return level
    start = text[: 2 * START_CHARACTERS]
    match = _IN_TEXT.search(_COLOUR.sub("", start), 0, START_CHARACTERS + 30)  # the margin completes the last word
    if not match or match.start() >= START_CHARACTERS:
        return ""
    word = match[match.lastindex or 0]
    return _SYSLOG[int(word) % 8] if match[0] == f"<{word}>" and word.isdecimal() else _level_of_value(word, "level")


@functools.lru_cache(maxsize=256)
def level_fields(names: tuple[str, ...]) -> list[tuple[str, str]]:
    """The names that may hold a level, each with its key in _FIELDS, in the order of precedence."""
    kinds = [(name, kind) for name in names if (kind := name.lower().translate(_PUNCTUATION)) in _FIELDS]
    return sorted(kinds, key=lambda pair: (list(_FIELDS).index(pair[1]), pair[0]))


@functools.lru_cache(maxsize=256)
def _level_of_value(value: str, kind: str) -> str:
    value = _COLOUR.sub("", value).strip().lower().removesuffix(".0")
    if value.isdecimal():
        return _FIELDS[kind].get(int(value), "")
    return NAMES.get(value.removeprefix("severity_number_").rstrip("12345"), "")  # OpenTelemetry has ERROR2
