"""Derives the normalised level of a message (trace, debug, info, warn, error or fatal), however its logger spells it.

`level_of` looks at the fields first (see `level_fields`), and then at the start of the text, for forms such as
`[core:error]`, `E0102 15:04:05` or a crash report. It skips the parts of a line that a visitor may have written, so
"Invalid user ERROR" and `GET /error` give no level.
"""

import contextlib
import functools
import json
import re
from collections.abc import Mapping
from typing import Any, NamedTuple

from common.formats import level_words
from common.formats.ansi_colours import ESCAPE, without_colours
from common.formats.crash_patterns import FATAL_CRASH, UNCAUGHT_ERROR
from common.formats.key_value_pairs import SQL
from common.formats.level_words import any_of
from common.formats.line_prefixes import split_prefix
from common.formats.lines.builtin import access
from common.formats.lines.builtin.logfmt import logfmt_line
from common.formats.overwritten_lines import has_bare_cr, split_overwritten
from common.formats.stack_trace_languages.builtin import node, python
from common.formats.unwrap_inner_message import MAY_WRAP, unwrapped
from common.query.levels.log_level_from_fields import (
    DEBUG,
    ERROR,
    FATAL,
    INFO,
    LEVELS,
    NAMES,
    SYSLOG,
    TRACE,
    USUAL_NUMBERS,
    WARN,
    Stated,
    is_read,
    is_usual,
    spelling,
    stated_by,
)
from common.text.lazy_regex import lazy_regex

__all__ = ["DEBUG", "ERROR", "FATAL", "INFO", "LEVELS", "NAMES", "TRACE", "WARN", "level_fields", "level_of"]

START_CHARACTERS = 120  # of a text are searched for a level: enough for a time, a host and a thread before it

_WINDOWS = "Critical|Error|Warning|Information|Verbose"
_DOTNET = "trce|dbug|fail|crit"
_WORDS = "TRACE|DEBUG|INFO|NOTICE|WARN|WARNING|ERROR|SEVERE|FATAL|CRITICAL|PANIC"
_ABBREVIATIONS = any_of(level_words.ABBREVIATIONS)
_POSTGRESQL = any_of(level_words.POSTGRESQL)
# A rare word counts only in a level's place. This test spares most places the long lists of them.
_MAY_BE_RARE = r"(?=[^\W\da-z_])(?!INFO\b|DEBUG|WARN\b|ERROR\b)"
_RARE = f"{_MAY_BE_RARE}({any_of(level_words.ALL.keys() - level_words.ONLY_IN_OWN_LAYOUT)})"
_AT_START = rf"""
      ([IWEF])\d{{4}}(?:\d{{4}})?\ \d\d:                             # E0102 15:04:05, as in Kubernetes
    | \d\d-\d\d\ [\d:.]++\ ++(?:\d++\ ++\d++\ )?([DIWEF])[\ /]       # Android's logcat
    | \ ?((?i:{_WORDS}))(?:\ error)?:                                # error: no such file; rsyslog adds the blank
    | \ ?({_DOTNET}):\ (?!\d)                                        # but not a count of failed tests
    | ({_WINDOWS})\t                                                 # copied from the Event Viewer
    | \[?{_RARE}(?:\ *+\]|:\ |\[|\ ++[\[\d])                        # GRAVE: x, as Java's second line
"""
_LEVEL = rf"""
      [\[<](?:\w*:)?\ *((?i:{_WORDS}|err|crit|alert|emerg|emergency|information|verbose))
        \ *(?:\]|>(?!.*</))                                          # [core:error], <warn>
    | :(?:\d\d[\d.,Z]*+)?\ ((?i:{_WORDS}))(?::\ |\ \ )               # 08:00:00Z error: x, sshd[7]: error: x
    | :\d\d(?=[^A-Z\x80-\uffff]*+(?!INFO\b|DEBUG|WARN\b|ERROR\b).)  # Most lines have no rare word.
      [\d.,]*+(?:Z|\ ?[+-]\d\d:?\d\d|\ (?:UTC|GMT|[A-Z]{{1,3}}[SED]T|[AP]M)\b|)\]?+[\ \t|:-]++(?:
        {_MAY_BE_RARE}({any_of(level_words.JAVA)})\ \[                # 08:00:00.123 FEIN [main], as in Tomcat
      | (?:(?:\[(?!\ *+(?:\w*+:)?(?i:{_WORDS}|err|crit|alert|emerg|verbose|inf|wrn|dbg|ftl|vrb))[^\]\n]{{1,60}}+\]|\d++)
          [\ \t|:-]++){{0,2}}?\[?{_RARE}(?![^\s:|\]])                 # 08:00:00 [main] GRAVE
      )
    | \t((?i:{_WORDS})|{_WINDOWS})\t
    | "(?i:(?:log[._]?)?level|lvl|severity)":\ ?"?([^\W\d]\w*)       # "level":"warn"
    | "(?i:(?:log[._]?)?level|lvl)":\ ?"?({"|".join(USUAL_NUMBERS)})\b
    | \.({_WORDS}|ALERT|EMERGENCY):                                  # app.ERROR:
    | (?=[A-Zcdfilstw\x80-\uffff])(?<![\w/.=])(?:
        (?!TRACE\ /)({_WORDS}|DBG|INF|WRN|ERR|FTL|{_ABBREVIATIONS})(?![\w/=]|\.\w)  # ERROR, but not ERROR_CODE
      | (?i:(?:log[._]?)?level|lvl|severity)="?([^\W\d]\w*)          # level=warn
      | (?=\w++:\ \ )(LOG|DEBUG[1-5]|{_POSTGRESQL}):\ \              # PostgreSQL
      | ({_DOTNET}|info|warn):\ (?:[\w.+`<>,-]++\[-?\d++\]|[A-Z]\w*+\.[A-Z])  # .NET, before its category
      | ({_WINDOWS}):\ \d++\ :\ |(VRB)\]                             # its TraceSource, and Serilog
      | PHP\ (Fatal|Parse|Warning|Notice|Deprecated)(?:\ error)?:
    )
"""
# These spellings give only a minimum, and only from `warn` upwards. Up to version 4, the rules did not read them, so a
# lower level would let existing drop queries take more, and hide messages from existing alert rules.
_SEVERE = "WARN|WARNING|ERROR|FATAL|CRITICAL"
_MINIMUM = rf"""
      (?::(?<=\d:)\ |\[)(?P<celery>{_SEVERE})/[^\s\]]++\]            # 08:00:00,049: ERROR/MainProcess]
    | :\d\d[\d.,Z]*+(?:\ ?[+-]\d\d:?\d\d)?\ ?\|(?:\ ?\d*+\ ?\|)?
        \ ?(?P<nlog>(?i:{_SEVERE}))\ *+\|                            # 08:00:00.2|Error|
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
# One long step over the start of a usual timestamp, which saves time.
_UP_TO_SECONDS = r"(?>(?:[0-9]{4}-[0-9]{2}-[0-9]{2}[T\ ]|[A-Z][a-z]{2}\ [\ 0-9][0-9]\ )[0-9]{2}:[0-9]{2}(?=:)|)"
_STEPS = f"(?!{_ACCESS}) {_UP_TO_SECONDS} (?>{SQL.pattern}(?s:.*) | {_STEP})*?"
_TRANSLATED_DETAIL = lazy_regex(rf"(?<!\w)(?:{any_of(level_words.POSTGRESQL_DETAILS)}) ?:  ")
_FIRST_LEVEL = lazy_regex(f"{_AT_START} | {_STEPS} (?:{_LEVEL})", re.VERBOSE)
_FIRST_LEVEL_OR_MINIMUM = lazy_regex(f"{_AT_START} | {_STEPS} (?:{_LEVEL} | {_MINIMUM})", re.VERBOSE)
# PostgreSQL's csvlog has the level in its twelfth column, which may be beyond START_CHARACTERS, before an SQLSTATE.
_POSTGRESQL_CSV = lazy_regex(
    rf'[\d-]{{10}} [\d:.]++ [\w+-]++,(?:(?:"[^"]*+")++,|[^",]*+,){{10}}(LOG|DEBUG[1-5]|{_WORDS}|{_POSTGRESQL}),\w{{5}},'
)
_OF_PROGRAMS = {"LOG": INFO, "Parse": FATAL, "Deprecated": WARN}  # words that are not levels elsewhere
_CRASH = lazy_regex(f"({FATAL_CRASH})|{UNCAUGHT_ERROR}|{python.TRACEBACK}")
_AFTER_PREFIX = rf"(?:\]:| \|) (?:{python.TRACEBACK}|Exception in thread |{node.PLACE})"  # of syslog or Docker Compose
_CRASH_AFTER_PREFIX = lazy_regex(_AFTER_PREFIX)
_HAS_STACK = lazy_regex(
    r"\n(?:[ \t]+(?:at|from) \S.*(?::\d+|\(.*\))|  File \".*\", line \d|#0 +\S|goroutine \d+ \[|stack traceback:)"
)
CRASH_CHARACTERS = 2_000  # of a text are searched for a stack frame
OVERWRITTEN_LINES = 100  # limit on the log lines between carriage returns that are searched for a level

# An RE2 pattern that finds at least the same texts, so that scans can rule out most others without Python.
_MAY_NAME_LEVEL_IN_LINE = (
    rf"^(?:[IWEF<]\d|\d\d-\d\d |{FATAL_CRASH}|{UNCAUGHT_ERROR})|{_AFTER_PREFIX}|\x1b"
    r"|DBG|INF|WRN|FTL|LOG:|PHP |trce|dbug|fail: "
    rf"|VRB|(?i:{_WORDS}|err|crit|alert|emerg|verbose|level|lvl|severity)|{MAY_WRAP}"
    rf"|,LOG,|\r|{any_of(level_words.ALL)}"
)
MAY_NAME_LEVEL = rf"{_MAY_NAME_LEVEL_IN_LINE}|\n"
_NUMBER_IN_PAIR = lazy_regex(r'(?:level|lvl|severity)="?\d', re.IGNORECASE)
_LEAD = r'(?>(?:\d[^\s"]*+|\[[^]"]*+\]:?|[^\s"]+:|[\w.@]++=[^\s"]*+)\ ++){0,8}?'  # times, tags and pairs
_NAME = r"(?P<name>(?i:(?:log[._]?)?level|lvl|severity))"
_LEADING_PAIR = lazy_regex(rf'{_LEAD}{_NAME}="?(?P<number>\d+)"?(?!\S)')
_MEMBER = r'\ ?"\w++":\ ?(?:"[^"\\]*+"|[\w.-]++),'
_LEADING_MEMBER = lazy_regex(rf'{_LEAD}\{{(?:{_MEMBER})*?\ ?"{_NAME}":\ ?"?(?P<number>\d+)"?[,}}]')
_NUMBER_IN_JSON = lazy_regex(r'(?:level|lvl|severity)": ?"?\d', re.IGNORECASE)
_PRIORITY = lazy_regex("<([0-9]{1,3})>")  # the facility and severity of syslog


class LineLevel(NamedTuple):
    """What a text says about its level. Each level is one of LEVELS, or "".

    Attributes:
        is_final: `level` overrules that of a transport, such as syslog. A bare number does not.
        minimum: it replaces a lower level of the text or the transport.
    """

    level: str
    is_final: bool
    minimum: str = ""


def level_of(text: str, fields: Mapping[str, object], *, uses_minimum: bool = True) -> str:
    """Return the level of a message as one of LEVELS, or "" if it has no recognisable one.

    The application's level in a field wins. Otherwise a level in the text beats the default of a transport such as
    syslog. With `uses_minimum`, the spellings of Celery and NLog can raise the result, but never lower it.
    """
    level, is_final = stated_by(fields) if fields else ("", False)
    if is_final:
        return level
    line_level, overrules, minimum = stated_by_line(text)
    level = line_level if overrules else level or line_level
    if minimum and uses_minimum:
        return max(level or minimum, minimum, key=LEVELS.index)
    return level


def texts_that_may_name_level(texts: list[str]) -> list[int]:
    """Return the indexes of the texts in which `level_of` may find a level, so that the caller can skip the rest.

    It joins the texts into lines and searches them with RE2, which is much faster than testing each one.
    """
    # Each text must take exactly one line. A text with a line break is always a candidate, and so is one with ESCAPE,
    # which can therefore replace the line breaks.
    lines = [text.replace("\n", ESCAPE) for text in texts]
    data = "\n".join(lines).encode(errors="replace")
    indexes: list[int] = []
    position = 0  # where the search goes on, which is the start of a line
    index = 0  # the number of that line
    while match := _may_name_level_in_lines().search(data, position):
        index += data.count(b"\n", position, match.start())
        indexes.append(index)
        line_end = data.find(b"\n", match.start())
        if line_end < 0:
            break
        index += 1
        position = line_end + 1
    return indexes


@functools.cache
def _may_name_level_in_lines() -> Any:
    import re2  # noqa: PLC0415 (the light client lacks it)

    return re2.compile(f"(?m){_MAY_NAME_LEVEL_IN_LINE}".encode())


def level_fields(names: tuple[str, ...]) -> list[str]:
    """The usual names for a level among some names."""
    return list(filter(is_usual, names))


def stated_by_line(line: str) -> LineLevel:
    """Return the level that the text of a message states, without looking at the stored fields.

    It tries the members of JSON or logfmt around the message, a syslog priority, the words of the text, and last a
    numeric level. A level is *final* if it is certain. Otherwise it is provisional, like syslog's default of INFO, and
    a better source may override it.
    """
    # A wrapper, such as a JSON object, is opened, so that a line has the same level whether or not ingestion split it.
    text, members = unwrapped(without_colours(line))
    text = without_colours(text)  # The wrapper had escaped these colours.
    level, is_final = "", False
    if members:
        level, is_final = _stated_by_members(members)
    if not is_final and text[:1] == "<" and (priority := _PRIORITY.match(text)):
        # The line begins with a priority of syslog, such as `<11>`, whose lowest three bits are its severity.
        text, prefix = split_prefix(text)
        level, is_final = stated_by({"syslog.severity": int(priority[1]) % len(SYSLOG), **prefix})
        text = text.removeprefix(priority[0])
    # The words of an access log are ignored, because a visitor writes most of such a line, as in `GET /error`.
    if is_final or (access.MARKER in text and access.access_line(split_prefix(text)[0])):
        return LineLevel(level, is_final=bool(level))

    # A level in the words of the text beats a provisional one from above. A numeric level is the last resort.
    text_level, minimum = _level_of_overwritten(text) if "\r" in text and has_bare_cr(text) else _level_of_text(text)
    if level := text_level or level:
        return LineLevel(level, is_final=True, minimum=minimum)
    return LineLevel(_level_of_pairs(text) or _level_of_object(text), is_final=False, minimum=minimum)


def _level_of_pairs(text: str) -> str:
    """Return the level for a numeric `level=50` in a line of logfmt or before the words of a line, or "".

    Within a sentence it does not count, because it may be the level of a battery.
    """
    if "=" not in text or not _NUMBER_IN_PAIR.search(text, 0, START_CHARACTERS):
        return ""
    line = split_prefix(text)[0]
    if pairs := logfmt_line(line):
        return stated_by(pairs).level
    if pair := _LEADING_PAIR.match(line):
        return stated_by({pair["name"]: pair["number"]}).level
    return ""


def _level_of_object(text: str) -> str:
    """Return the level for a numeric `"level": 50` in a line of JSON, or "".

    The object is decoded if possible, because its other members tell which scale the number is on.
    """
    if "{" not in text or not _NUMBER_IN_JSON.search(text, 0, START_CHARACTERS):
        return ""
    line = split_prefix(text)[0]
    with contextlib.suppress(ValueError, RecursionError):
        if isinstance(members := json.loads(line), dict):
            return _stated_by_members(members).level
    if member := _LEADING_MEMBER.match(line):  # the object is cut short, or there is more on its line
        return stated_by({member["name"]: member["number"]}).level
    return ""


def _stated_by_members(members: dict[str, object]) -> Stated:
    read = {name: value for name, value in members.items() if is_read(name)}
    if isinstance(log := members.get("log"), dict):
        read["log.level"] = log.get("level")
    return stated_by(read)


def _level_of_overwritten(text: str) -> tuple[str, str]:
    """Like `_level_of_text`, but a log line after a progress bar in the first line may give a higher level.

    Such a line is a record of its own, unless a shipper has sent it together with the bar.
    """
    level, minimum = _level_of_text(text)
    for piece in split_overwritten(text.partition("\n")[0])[-OVERWRITTEN_LINES:]:
        if piece_level := _level_of_text(piece)[0]:
            level = max(level or piece_level, piece_level, key=LEVELS.index)
    return level, minimum


def _level_of_text(text: str) -> tuple[str, str]:
    """Return (level, minimum level) for a plain text. Either may be "".

    The level comes from a crash report, else from a word near the start, else from a stack trace, which means error.
    The minimum comes from Celery's and NLog's spellings, which may only raise a level.
    """
    if crash := _CRASH.match(text, 0, CRASH_CHARACTERS):
        # Group 1 matches a fatal crash. Otherwise it is an uncaught error or a traceback.
        return FATAL if crash[1] else ERROR, ""

    # Look for the first word for a level near the start. If it is only a minimum, note it and search again.
    start = text[: 2 * START_CHARACTERS]
    end = START_CHARACTERS + 30  # the margin completes the last word
    if ":  " in start and (detail := _TRANSLATED_DETAIL.search(start, 0, end)):
        end = detail.start()  # PostgreSQL repeats what it was sent.
    match = _FIRST_LEVEL_OR_MINIMUM.match(start, 0, end)
    minimum = ""
    if match and match.lastgroup in ("celery", "nlog"):
        minimum = _level_of_word(match[match.lastgroup])
        match = _FIRST_LEVEL.match(start, 0, end)
    if match:
        word_group = match.lastindex or 0  # The last group that has matched holds the word for the level.
        if match.start(word_group) < START_CHARACTERS + 10:
            return _level_of_word(match[word_group]), minimum

    if "," in start and (row := _POSTGRESQL_CSV.match(text, 0, CRASH_CHARACTERS)):
        return _level_of_word(row[1]), minimum

    has_stack_trace = "\n" in text and _HAS_STACK.search(text, 0, CRASH_CHARACTERS)
    return ERROR if has_stack_trace or _CRASH_AFTER_PREFIX.search(start) else "", minimum


@functools.lru_cache(maxsize=256)
def _level_of_word(word: str) -> str:
    return _OF_PROGRAMS.get(word) or USUAL_NUMBERS.get(word) or NAMES.get(spelling(word), "")
