"""Derives the level of a message from its fields, such as `level=WARNING`, `severity=3` or pino's `level=50`.

- A name beats a number.
- The *scale* of a number follows from the name of its field, its size, and the fields beside it. In `level` and
  `severity`, 0 to 7 are syslog's numbers unless something says otherwise. A job's `priority` is not a level.
- The application's own level beats that of a *carrier* of its line, such as syslog. If a carrier's level may only be
  its default, a level in the text beats it too.
- The text of a later part of a long entry begins in the middle of that entry, so only its fields can state a level.

Segments store levels, so a change of these rules needs a new version in `common.query.levels.log_level_rule_versions`.
"""

import functools
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from common.formats import level_words
from common.formats.ansi_colours import without_colours
from common.formats.entry_parts import PART, is_later

LEVELS = TRACE, DEBUG, INFO, WARN, ERROR, FATAL = ("trace", "debug", "info", "warn", "error", "fatal")
VALUE_CHARACTERS = 40  # only this many characters of a value are read

_SPELLINGS = {
    TRACE: "trace trc trce finest finer silly",
    DEBUG: "debug dbg dbug fine config verbose vrb d",
    INFO: "info inf information informational notice success http i",
    WARN: "warn warning wrn w",
    ERROR: "error err eror severe exception fail e",
    FATAL: "fatal ftl critical crit alert emerg emergency panic dpanic f",
}
_COMMON_NAMES = {name: level for level, names in _SPELLINGS.items() for name in names.split()}
# Translations and rare abbreviations. They do not count in a field such as `priority`, where they may mean "normal".
RARE_NAMES = {word.lower(): level for word, level in level_words.ALL.items() if word.lower() not in _COMMON_NAMES}
NAMES = _COMMON_NAMES | RARE_NAMES

Scale = Mapping[str, str]  # the level of each name or number


def _scale(levels: Mapping[int, str]) -> dict[str, str]:
    return {str(number): level for number, level in levels.items()}


SYSLOG = _scale(dict(enumerate((FATAL, FATAL, FATAL, ERROR, WARN, INFO, INFO, DEBUG))))
_WINDOWS = _scale(dict(enumerate((INFO, FATAL, ERROR, WARN, INFO, DEBUG))))
_WINDOWS_NAMES = {name: NAMES[name] for name in ("critical", "error", "warning", "information", "verbose")}
_PINO = _scale({number: LEVELS[number // 10 - 1] for number in range(10, 61, 5)})
_MONOLOG = _scale({100: DEBUG, 200: INFO, 250: INFO, 300: WARN, 400: ERROR, 500: FATAL, 550: FATAL, 600: FATAL})
_GOOGLE = _scale({100: DEBUG, 200: INFO, 300: INFO, 400: WARN, 500: ERROR, 600: FATAL, 700: FATAL, 800: FATAL})
_PYTHON = _scale({number: LEVELS[number // 10] for number in range(1, 51)})
_OTLP = _scale({number: LEVELS[(number - 1) // 4] for number in range(1, 25)})
USUAL_NUMBERS = _PINO | _MONOLOG  # the standard levels, which are unmistakable even in a text
_ANY_NUMBER = SYSLOG | _scale({number: LEVELS[number // 10 - 1] for number in range(10, 61)}) | _MONOLOG
_NO_DEFAULTS = {number: level for number, level in SYSLOG.items() if level != INFO}  # a carrier's default is INFO


class _Rule(NamedTuple):
    """Fields that state a level if their value is on a scale. All names are in the form of `_normalised_name`.

    Attributes:
        beside: the rule needs one of these fields, too.
        unless: the rule does not apply beside any of these fields.
        is_carried: the level is not the application's own.
    """

    field_names: tuple[str, ...]
    scale: Scale
    beside: tuple[str, ...] = ()
    unless: tuple[str, ...] = ()
    is_carried: bool = False


_USUAL = ("levelname", "level", "loglevel", "lvl", "@level", "@l")
_SEVERITY = ("severity", "severitytext")
_OF_WINDOWS = ("leveldisplayname", "entrytype")
_BESIDE_WINDOWS = ("leveldisplayname", "providername", "providerguid", "eventrecordid")
_BESIDE_SYSLOG = ("facility", "syslogfacility", "facilitylabel", "syslogidentifier", "syslogtag", "systemdunit")
_GELF = "version"  # with the value 1.1 or 1.0; GELF has the numbers of syslog in `level`
_DOCKER = "containeridfull"  # its driver for the journal gives the priority 3 to all of stderr
_EXTRACTED = "extracted"  # ends the name of a field of the line that contradicts one of its shipper
_PINO_LOKI = "hostname"  # its other label; it sends `level=info` for every level that is not a number

# The first rule that gives a level counts.
_RULES = (
    _Rule(_USUAL, _COMMON_NAMES),
    _Rule((*_USUAL, *_SEVERITY), RARE_NAMES),
    _Rule(_OF_WINDOWS, _WINDOWS_NAMES),
    _Rule(_USUAL, USUAL_NUMBERS, _BESIDE_SYSLOG),
    _Rule(_USUAL, _NO_DEFAULTS, _BESIDE_SYSLOG, unless=_BESIDE_WINDOWS),
    _Rule(_SEVERITY, _COMMON_NAMES, _BESIDE_SYSLOG, is_carried=True),
    _Rule((*_SEVERITY, "severitynumber", "levelno"), _COMMON_NAMES),
    _Rule(("levelno",), _PYTHON),
    _Rule(_USUAL, USUAL_NUMBERS),
    _Rule(("severitynumber",), _OTLP),
    _Rule(_SEVERITY, _PINO | _GOOGLE),
    _Rule(("level",), _WINDOWS, _BESIDE_WINDOWS),
    _Rule(("level",), SYSLOG, (*_BESIDE_SYSLOG, _GELF, "shortmessage"), is_carried=True),
    _Rule(_USUAL, _ANY_NUMBER),
    _Rule(_SEVERITY, SYSLOG, _BESIDE_SYSLOG, is_carried=True),
    _Rule(_SEVERITY, _ANY_NUMBER),
    _Rule(("syslogseveritytext", "syslogseverity", "PRIORITY"), _COMMON_NAMES | SYSLOG, is_carried=True),
    _Rule(("priority",), _COMMON_NAMES, is_carried=True),
    _Rule(("priority",), SYSLOG, _BESIDE_SYSLOG, is_carried=True),
)
_STATING = frozenset(name for rule in _RULES for name in rule.field_names)
_READ = _STATING.union(
    *(rule.beside for rule in _RULES), (name + _EXTRACTED for name in _STATING), [_DOCKER, _PINO_LOKI]
)
_PUNCTUATION = str.maketrans("", "", "._-")


class Stated(NamedTuple):
    """One of LEVELS or "", and whether it holds whatever the text says."""

    level: str
    is_final: bool


def stated_by(fields: Mapping[str, object]) -> Stated:
    """The level in some fields."""
    return _stated(tuple((name, str(fields[name])[:VALUE_CHARACTERS]) for name in names_read(tuple(fields))))


@functools.lru_cache(maxsize=256)
def names_read(names: tuple[str, ...]) -> tuple[str, ...]:
    """Select the field names on which `stated_by` depends, sorted. The result is empty if none can hold a level."""
    read = sorted(filter(is_read, names))

    # pino-loki's label `hostname` matters only beside a field such as `level_extracted`, which holds a line's own
    # level.
    if not any(name.endswith(_EXTRACTED) for name in read):
        read = [name for name in read if _normalised_name(name) != _PINO_LOKI]
    return tuple(read) if PART in read or any(map(may_state, read)) else ()


def may_state(name: str) -> bool:
    """True if a field may have a level."""
    return _normalised_name(name) in _STATING


def is_read(name: str) -> bool:
    """True if a field may have a level, tell its scale, or rule out the one in the text."""
    return _normalised_name(name) in _READ or name == PART


def is_usual(name: str) -> bool:
    """Like `may_state`, but False for the names that only Windows uses."""
    return may_state(name) and _normalised_name(name) not in _OF_WINDOWS


def is_rare_name(value: str) -> bool:
    """True if a field's value is one of RARE_NAMES, in any spelling."""
    return spelling(value[:VALUE_CHARACTERS]) in RARE_NAMES


def spelling(value: str) -> str:
    """Normalise a value to the form of a scale's keys."""
    value = without_colours(value).strip().lower().removesuffix(".0")
    if value.isdecimal():
        return str(int(value))
    return value.removeprefix("severity_number_").rstrip("12345").removesuffix("+")  # OTLP has ERROR2, and Go ERROR+2


@functools.lru_cache(maxsize=1_024)
def _stated(fields: tuple[tuple[str, str], ...]) -> Stated:
    """Return the best level that some (name, value) pairs state. It takes a tuple so that the result can be cached."""
    values: dict[str, list[str]] = {}
    for name, value in fields:
        # A field `version` counts only with the values of GELF, where it shows that `level` has syslog's numbers.
        if (normalised := _normalised_name(name)) != _GELF or value in ("1.0", "1.1"):
            values.setdefault(normalised, []).append(spelling(value))
    stated = next(_candidates(values), Stated("", is_final=False))
    return stated._replace(is_final=True) if is_later(dict(fields).get(PART, "")) else stated


def _candidates(values: Mapping[str, list[str]]) -> Iterator[Stated]:
    """Yield the levels that some fields state, in the order of _RULES, so that the best comes first.

    `values` has the normalised values of the fields under their normalised names. A rule names some fields, and has a
    `scale` that maps their values to levels, such as "50" to error for pino. A rule `is_carried` if its level comes
    from a carrier of the line, such as syslog, and not from the program. A level that is not final may still be
    overridden by one in the text.
    """
    for rule in _RULES:
        # A rule applies only if one of its `beside` fields is present (if it lists any), and none of its `unless`
        # fields.
        if rule.beside and values.keys().isdisjoint(rule.beside):
            continue
        if not values.keys().isdisjoint(rule.unless):
            continue
        for name in rule.field_names:
            for level in filter(None, map(rule.scale.get, values.get(name, ()))):
                if level == INFO and name != "priority" and (rule.is_carried or _PINO_LOKI in values):
                    # INFO may be only the default of a carrier or of the shipper pino-loki. A level that the line
                    # itself had was then stored as NAME_extracted, and comes first.
                    inner = map(_COMMON_NAMES.get, values.get(name + _EXTRACTED, ()))
                    yield from (Stated(line_level, is_final=True) for line_level in inner if line_level)
                # A carrier's INFO, or Docker's ERROR, may be only a default, so the text may still override it.
                is_default = rule.is_carried and (level == INFO or (level == ERROR and _DOCKER in values))
                yield Stated(level, is_final=not is_default)


def _normalised_name(name: str) -> str:
    """Turn a field name such as `Log_Level` into `loglevel`. journald's PRIORITY is kept, unlike a job's `Priority`."""
    return name if name == "PRIORITY" else name.lower().translate(_PUNCTUATION)
